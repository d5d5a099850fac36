/** @file The types that several of the web UI's modules share. They are global, and never served. */

import type { buildGame } from "../page/game/model.js";
import type { VNode as VirtualNode } from "../page/ui/dom.js";

type Handler<E> = ((event: E) => unknown) | false;

declare global {
  /** What node/web/static_files.py tells the loader. */
  interface PageContents {
    files: Record<string, { url: string; bytes: number }>;
    /** The text "document.connecting" in each language. */
    connecting: Record<string, string>;
  }

  /** What the loader, which is built separately, offers to the page. */
  interface PageLoader {
    languages: string[];
    firstLanguage: string;
    storeLanguage(tag: string): void;
    /** Try once to download a file, unless it has arrived. */
    download(name: string): Promise<void>;
    /** Return the text of a file that has arrived. */
    read(name: string): string;
  }

  interface Window {
    loader: PageLoader;
  }

  /* ---- Drawing ---- */

  type VNode = VirtualNode;
  /** What can be drawn. Null, undefined, false and "" draw nothing. */
  type Child = VNode | string | number | false | null | undefined | Child[];
  type FieldEvent = Event & { target: HTMLInputElement };
  type OnClick = (event: MouseEvent) => unknown;
  /** The attributes and event handlers of a virtual element. */
  interface Properties {
    id?: string;
    onclick?: Handler<MouseEvent>;
    onchange?: Handler<FieldEvent>;
    oninput?: Handler<FieldEvent>;
    [attribute: string]: string | number | boolean | null | undefined | Handler<never>;
  }
  /** The result of `querySelector`, for a selector that only HTML elements match. */
  type Found = HTMLElement | null;
  /** The class of the element with an id. */
  type ElementWithId<Id> = Id extends "sheet" | "confirm"
    ? HTMLDialogElement
    : Id extends "reset-link" | "rule-minutes"
      ? HTMLInputElement
      : HTMLElement;
  type Timer = ReturnType<typeof setTimeout> | undefined;

  /* ---- State ---- */

  /** `isOffline` is set while the page cannot reach the lobby, or the owner's node. */
  type App = Api<"AppState"> & { isOffline?: boolean };
  /** A server of the API. The object is replaced whenever the page switches servers. */
  type Server = { url: string; requests: AbortController; isChosen?: boolean };
  /** The page's end of what carries a live socket: a WebSocket, or a link through a relay. */
  interface Channel {
    /** Closes the channel. No message arrives after that. */
    signal: AbortSignal;
    onOpen: (send: (text: string) => void) => void;
    onMessage: (text: string) => void;
    onClose: () => void;
    isAwaitingReply: () => boolean;
  }
  type TableState = PageState & { server: Server };
  type PageStorage = Pick<Storage, "getItem" | "setItem" | "removeItem">;
  /** What a screen is drawn from. */
  type State = { app: App; game: Game };

  /** The part of the game model that follows from the node's state. */
  type NodeGame = ReturnType<typeof buildGame>;
  /** The game model. */
  interface Game extends NodeGame, Lineage {
    /** A fallback's table has a founder whom the original server has not listed. */
    hasUnknownDealers?: boolean;
    /**
     * The last change of tables within this game. `at` is in `performance.now()` time.
     * `netAtLeaving` is the viewer's net at the previous table, if the others went on without them.
     */
    move?: { at: number; hasDiscarded: boolean; netAtLeaving?: number };
    /** The viewer's stakes with the pending changes. */
    displayedBets: Stakes;
    /** By `rollKey`. */
    rollValidity: Map<string, Validity>;
    isInOtherTab?: boolean;
    hasBetSinceRoll: boolean;
    /** A tap has had no result for so long that the viewer would wonder. */
    isTapWaiting?: boolean;
    /** Shown, but not settled. */
    earlyRoll?: Pick<Roll, "game" | "manifest" | "number" | "dice" | "outcome"> | null;
    verificationFailed?: boolean;
    shooterChange?: ShooterChange | null;
  }
  type Player = NodeGame["players"][number];
  type Roll = NodeGame["recentRolls"][number];
  type ShooterChange = { reason: "left" | "passed" | "timedOut"; previous: Player };
  /** Null without a proof. `house` made a valid roll alone, and so could have chosen it. */
  type Validity = boolean | null | { house: string };
  /** Chips by bet name. */
  type Stakes = Record<string, number>;
  /** Unconfirmed changes by bet name: the new stake, the open requests, and the latest block. */
  type Pending = Record<string, { chips: number; inFlight: number; height: number }>;
  type Countdown = { kind: "betting" | "autoRoll"; seconds: number; deadline: number };
  /** A line of a ledger. `row` is its index in the standings. */
  type Ranked = Api<"PlayerStanding"> & { row: number; isMe: boolean };

  /* ---- Verification ---- */

  /** The shapes in verify/bet_codes.js. */
  type GameCodes = {
    name: string;
    dice: number;
    defaults: Record<string, number | number[]>;
    kinds: (BetKind & { bets: [name: string, number: number, step: number, more?: BetExtras][] })[];
  };
  /** A game from a package. `dice` is 0 if it draws. `rolls` has outcomes by their joined dice. */
  type Manifest = {
    name: string;
    dice: number;
    names: string[];
    weights: number[];
    rolls: Map<string, number>;
    bets: Map<string, ManifestBet>;
  };
  type ManifestBet = Pick<BettingArea, "name" | "kind" | "number" | "group" | "step"> & {
    range: [number, number];
  };
  type BetKind = { kind: number; group: string; limits: string };
  type BetExtras = { flat?: string; win?: number; exactStep?: number };

  type Bytes = Uint8Array<ArrayBuffer>;
  type ByteList = Uint8Array | number[];
  type Encodable = number | bigint | string | Uint8Array | Encodable[];
  /** Decoded CBOR or JSON, or a caught error. Its reader checks the shape, or throws. */
  // biome-ignore lint/suspicious/noExplicitAny: This is the boundary at which no type is known.
  type Decoded = any;
  /** The validators of one epoch. `seed` decides the order of their turns as the leader. */
  type Validators = { table: Bytes; epoch: number; keys: Bytes[]; names: string[]; seed: Bytes };
  /** `gameId` is the id of the first table. `lastHeights` has each table's last block that counts. */
  type Lineage = { gameId: string; startHeight: number; lastHeights: Map<string, number> };
  /** The block at which a game has left a table, with its place in that table's consensus. */
  type TableOrigin = { block: Bytes; epoch: number; view: number };
  /** Why a node has no proof of a roll, as it says itself. */
  type Gap = { gap?: Api<"PayoutProof">["gap"] | "restored"; keepers?: string[] };
  type BlockId = { chain: string; height: number };
  type ValidatorSet = Pick<Validators, "epoch" | "names">;
  /** `chips` has each player's net win, by the player's index. */
  type SettledRoll = {
    serial: number;
    number: number;
    dice: number[];
    /** The viewer's net win, or null if the account does not show it. */
    chips: number | null;
    seed: string;
  };
  type ProvedState = Pick<PageState, "chain" | "descriptor" | "view" | "proof" | "account_proof"> &
    Pick<Game, "hasUnknownDealers" | "server" | "founding_keys">;
  /** `identity` is "" unless the viewer is a guest. */
  type Viewer = { chain: string; descriptor: string; slot: number; identity: string };
  /** What a node says about the validators, an action or a roll. */
  type Claim =
    | { epoch: number }
    | { proof: string; height: number; envelope: Bytes }
    | { proof: string; account: string; origin?: Api<"OriginProof"> | null };
  type Verdict = {
    invalid?: string;
    needsSeatProof?: boolean;
    newestSet?: ValidatorSet;
    codes?: number[];
    rolls?: SettledRoll[];
    house?: string | null;
    /** That of the block that has settled `rolls`. */
    height?: number;
  };

  /** A batch of operations that a node has replied to. */
  interface Submitted {
    /** One for each operation. */
    results: OrFailure<Api<"OperationResult">[]> & { code?: string };
    /** A guest's signed action. */
    envelope?: Bytes;
    /** Its sequence number. */
    seq?: number;
  }
}
