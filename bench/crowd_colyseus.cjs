// The load of `bench.crowd --bare` on a Colyseus room:
//   node crowd_colyseus.cjs GUESTS ROLLS SECONDS PORT TOTALS_MS
// The room runs in a child process. It sends each client its own player and the totals.
// The totals change every TOTALS_MS or, if that is 0, with each bet.
const { fork } = require("node:child_process");
const { on } = require("node:events");
const { setTimeout: sleep } = require("node:timers/promises");

const [guests, rolls, seconds, port, totalsMs] = process.argv.slice(2).map(Number);
const STAKE = 5;
const PATCH_MS = 200;

async function serve() {
  const { Room, Server } = require("@colyseus/core");
  const { Encoder, StateView, schema, t } = require("@colyseus/schema");
  const { WebSocketTransport } = require("@colyseus/ws-transport");
  Encoder.BUFFER_SIZE = 2 ** 20;
  const chips = () => t.map("number");
  const Seat = schema({ name: t.string(), stack: t.number(), ready: t.boolean(), bets: chips() });
  const Table = schema({ rolls: t.number(), totals: chips(), seats: t.map(Seat).view() });

  class Craps extends Room {
    onCreate() {
      this.state = Object.assign(new Table(), { rolls: 0 });
      this.patchRate = PATCH_MS;
      this.totals = totalsMs ? new Map() : this.state.totals;
      if (totalsMs) setInterval(() => this.publishTotals(), totalsMs);
      this.onMessage("bet", (client, area) => this.bet(client.userData, area));
      this.onMessage("ready", (client) => (client.userData.ready = true));
      this.onMessage("roll", () => this.roll());
      process.on("message", () => process.send(this.usage()));
    }

    onJoin(client) {
      client.userData = Object.assign(new Seat(), { name: client.sessionId, stack: 1000 });
      this.state.seats.set(client.sessionId, client.userData);
      client.view = new StateView();
      client.view.add(client.userData);
    }

    bet(seat, area) {
      seat.stack -= STAKE;
      for (const map of [seat.bets, this.totals]) map.set(area, (map.get(area) ?? 0) + STAKE);
    }

    publishTotals() {
      for (const [area, chips] of this.totals) this.state.totals.set(area, chips);
    }

    roll() {
      for (const seat of this.state.seats.values()) {
        for (const stake of seat.bets.values()) seat.stack += 2 * stake;
        seat.bets.clear();
        seat.ready = false;
      }
      this.totals.clear();
      this.state.totals.clear();
      this.state.rolls += 1;
      this.broadcastPatch();
    }

    usage() {
      const { user, system } = process.cpuUsage();
      let bytes = 0;
      for (const client of this.clients) bytes += client.ref._socket.bytesWritten;
      return { cpuMs: (user + system) / 1000, bytes, memory: process.memoryUsage.rss() };
    }
  }

  const transport = new WebSocketTransport({ pingInterval: 0 });
  const server = new Server({ transport, greet: false });
  server.define("craps", Craps);
  process.on("disconnect", () => process.exit());
  await server.listen(port, "127.0.0.1");
  process.send({ cpuMs: 0 });
}

async function play() {
  const { Client } = require("@colyseus/sdk");
  const server = fork(__filename, process.argv.slice(2));
  server.on("exit", () => process.exit(1));
  async function reply() {
    // Colyseus itself sends messages too, which are meant for a process manager.
    for await (const [message] of on(server, "message"))
      if (message.cpuMs !== undefined) return message;
  }
  await reply();
  const phones = [];
  while (phones.length < guests)
    phones.push(await new Client(`ws://127.0.0.1:${port}`).joinOrCreate("craps"));
  await sleep(2 * PATCH_MS);
  server.send("usage");
  const before = await reply();
  const payoutSeconds = [];
  for (let roll = 1; roll <= rolls; roll++) {
    for (const phone of phones)
      for (const tap of [["bet", "pass"], ["bet", "field"], ["ready"]])
        setTimeout(() => phone.send(...tap), Math.random() * seconds * 1000);
    await sleep(seconds * 1000 + 2 * PATCH_MS);
    const start = performance.now();
    phones[0].send("roll");
    while (phones.some((phone) => phone.state.rolls < roll)) await sleep(2);
    payoutSeconds.push((performance.now() - start) / 1000);
  }
  server.send("usage");
  const after = await reply();
  const result = {
    node_js: process.version,
    kb_per_phone_and_roll: (after.bytes - before.bytes) / guests / rolls / 1000,
    cpu_ms_per_phone_and_roll: (after.cpuMs - before.cpuMs) / guests / rolls,
    last_payout_s: payoutSeconds.sort((a, b) => a - b)[Math.floor(rolls / 2)],
    memory_mb: after.memory / 1e6,
  };
  server.removeAllListeners("exit").kill("SIGKILL"); // Otherwise it reports each closed socket.
  process.stdout.write(`${JSON.stringify(result)}\n`, () => process.exit());
}

if (process.send) serve();
else play();
