/**
 * @file Global names for the types of the HTTP API. They come from the Python structs, by way of
 * docs/openapi.json, from which `npm run types` generates openapi.d.ts. No field is repeated here.
 */
import type { components, paths } from "./openapi.js";

type Schemas = components["schemas"];

/** A reply has all of its fields. The schema marks those with a default as optional. */
type Complete<T> = { [K in keyof T]-?: Complete<T[K]> };

type Pattern<Route> = Route extends `${infer Head}{${string}}${infer Tail}`
  ? `${Head}${string}${Pattern<Tail>}`
  : Route;
type WithoutQuery<Path extends string> = Path extends `${infer Head}?${string}` ? Head : Path;
type JsonOf<Endpoint> = Endpoint extends {
  responses: { 200: { content: { "application/json": infer Body } } };
}
  ? Complete<Body>
  : Endpoint extends { responses: { 200: object } }
    ? null
    : never;

declare global {
  /** The struct with this name, as the node sends it. */
  type Api<Name extends keyof Schemas> = Complete<Schemas[Name]>;

  type Method = "GET" | "POST";

  /** The reply to a successful request. `Path` is what follows `/api/v1/`. */
  type Reply<M extends Method, Path extends string> = {
    [Route in keyof paths]: `/${WithoutQuery<Path>}` extends Pattern<Route>
      ? JsonOf<paths[Route][Lowercase<M>]>
      : never;
  }[keyof paths];

  /** The error is "" if the network failed. */
  type Failure = Pick<Api<"ErrorReply">, "error">;

  /** One of two shapes. The fields of the other one can be read, and are undefined. */
  type Either<A, B> =
    | (A & { [K in Exclude<keyof B, keyof A>]?: undefined })
    | (B & { [K in Exclude<keyof A, keyof B>]?: undefined });

  type OrFailure<T> = T extends null
    ? Failure | null
    : T extends unknown[]
      ? (T & { error?: undefined }) | (Failure & { [index: number]: undefined })
      : Either<T, Failure>;

  /** `Api<"Text">`, whose recursive schema `Complete` cannot expand. */
  type NodeText = { code: string; values?: Record<string, NodeValue> };
  type NodeValue = string | number | NodeText | (string | NodeText)[];

  type NodeMessage = Api<"NodeMessage">;
  type ClientMessage<Type> = Partial<Extract<Schemas["ClientMessage"], { type: Type }>>;
  /** The fields that the sender of a request on the live socket chooses. */
  type SocketRequest<Type> = Omit<ClientMessage<Type>, "type" | "id">;
  /** The result of each type of request. */
  interface SocketResults {
    operations: Api<"OperationResult">[];
    action: Api<"OperationResult">[];
    join: Api<"JoinReply">;
    start: Api<"PhoneStart">;
    payout_proof: Api<"PayoutProof">;
    seat_proof: Api<"SeatProof">;
  }

  type Operation = Extract<Schemas[keyof Schemas], { op: string }>;
  type NextGameRequest = Partial<Schemas["NextGame"]>;

  type BettingArea = Api<"BettingArea">;
  type Combination = Api<"Combination">;
  type GameCharts = Api<"GameCharts">;
  type LobbyState = Api<"LobbyState">;
  type PageState = Api<"PageState">;
  type PlayerView = Api<"PlayerView">;
  type RollView = Api<"RollView">;
  type TableView = Api<"TableView">;
}
