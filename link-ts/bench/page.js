// In-page benchmarks of the cost per frame, with the client and with a handwritten baseline. The sockets are fakes, so
// that only the client is measured.

import { Auth, createClient } from "/browser.js";

const ROWS = 1_000;
const BATCHES = 200;
const CHANGES = 20_000;
const TURNS = 7;

const seqOf = (n) => String(4_503_599_627_370_496 + n);
const rowOf = (n) => ({
  id: String(n),
  conversation_id: String(n % 20),
  author: `user ${n % 7}`,
  body: `message ${n}: the quick brown fox jumps over the lazy dog`,
  created_at: 1_767_225_600_000_000 + n,
  _seq: seqOf(n),
});
const FIELDS = [
  ["id", "BigInt", ["pk", "nn"]],
  ["conversation_id", "BigInt", ["nn"]],
  ["author", "Text", []],
  ["body", "Text", []],
  ["created_at", "Timestamp", []],
];
const schema = FIELDS.map(([name, data_type, flags], index) => ({
  name,
  data_type,
  index,
  flags,
}));

/** A fake socket whose frames the benchmark supplies. */
class PageSocket {
  static last;
  sent = [];

  constructor() {
    PageSocket.last = this;
    queueMicrotask(() => this.onopen?.({}));
  }

  send(text) {
    this.sent.push(JSON.parse(text));
  }

  close() {}

  deliver(frame) {
    this.onmessage?.({ data: frame });
  }
}

async function connected() {
  PageSocket.last = undefined;
  const client = createClient({
    url: "http://page",
    auth: Auth.jwt("e30.e30.s"),
    WebSocket: PageSocket,
  });
  const opening = client.connect();
  while (!PageSocket.last?.sent.length)
    await new Promise((r) => setTimeout(r, 1));
  const socket = PageSocket.last;
  const protocol = {
    serialization: "json",
    compression: "none",
    features: ["resync", "auth_expiring", "pong", "seq"],
  };
  socket.deliver(
    JSON.stringify({
      type: "auth_success",
      user_id: "u",
      role: "user",
      protocol,
    }),
  );
  await opening;
  return { client, socket };
}

const named = (socket) =>
  socket.sent.filter(({ type }) => type === "subscribe").at(-1).subscription.id;

const ack = (id) =>
  JSON.stringify({
    type: "subscription_ack",
    subscription_id: id,
    total_rows: 0,
    batch_control: {
      batch_num: 0,
      has_more: true,
      status: "loading",
      last_seq_id: null,
    },
    schema,
  });

const batch = (id, rows, number, has_more) =>
  JSON.stringify({
    type: "initial_data_batch",
    subscription_id: id,
    rows,
    batch_control: {
      batch_num: number,
      has_more,
      status: has_more ? "loading_batch" : "ready",
      last_seq_id: Number(rows.at(-1)?._seq ?? seqOf(0)),
    },
  });

/** Returns the median time of each variant. The variants alternate, so that background load affects all equally. */
async function medianTimes(...ways) {
  const times = ways.map(() => []);
  for (let turn = 0; turn < TURNS; turn += 1)
    for (const [index, way] of ways.entries()) times[index].push(await way());
  return times.map((list) => list.sort((a, b) => a - b)[TURNS >> 1]);
}

/** Returns the milliseconds needed to process frames that arrive one per task, as they do from a real socket. */
async function inTasks(frames, take) {
  const { port1, port2 } = new MessageChannel();
  const started = performance.now();
  await new Promise((resolve) => {
    let delivered = 0;
    port1.onmessage = () => {
      if (delivered === frames.length) {
        resolve();
        return;
      }
      take(frames[delivered]);
      delivered += 1;
      port2.postMessage(0);
    };
    port2.postMessage(0);
  });
  const took = performance.now() - started;
  port1.close();
  return took;
}

/** Measures the microseconds from a frame of 1,000 rows to objects in a callback. */
async function batches() {
  const frames = (id) =>
    Array.from({ length: BATCHES }, (_, number) => {
      const rows = Array.from({ length: ROWS }, (_, n) =>
        rowOf(number * ROWS + n),
      );
      return batch(id, rows, number + 1, true);
    });
  let seen = 0;
  const client = async () => {
    const { client, socket } = await connected();
    await client.subscribe("chat.messages", (event) => {
      if (event.type === "initial_data_batch") seen += event.rows.length;
    });
    const id = named(socket);
    socket.deliver(ack(id));
    const took = await inTasks(frames(id), (frame) => socket.deliver(frame));
    client.unsubscribeAll();
    await client.disconnect();
    return took;
  };
  let parsed = 0;
  const parse = () =>
    inTasks(frames("s1"), (frame) => {
      parsed += JSON.parse(frame).rows.length;
    });
  const [ours, alone] = await medianTimes(client, parse);
  if (seen !== TURNS * BATCHES * ROWS || parsed !== seen)
    throw new Error(`${seen} rows, ${parsed} parsed`);
  return { ours: (ours * 1000) / BATCHES, parse: (alone * 1000) / BATCHES };
}

/** The handwritten baseline: rows in key order, a new array for each change, and one listener. */
class HandwrittenClient {
  rows = [];
  onRows = () => {};

  deliver(frame) {
    const message = JSON.parse(frame);
    const rows = this.rows.slice();
    for (const cells of message.rows ?? []) this.put(rows, cells);
    for (const { id } of message.change_type === "delete"
      ? message.old_values
      : []) {
      const at = this.find(rows, BigInt(id));
      if (rows[at]?.id === BigInt(id)) rows.splice(at, 1);
    }
    this.rows = rows;
    this.onRows(rows);
  }

  put(rows, cells) {
    const row = {
      ...cells,
      id: BigInt(cells.id),
      conversation_id: BigInt(cells.conversation_id),
      created_at: new Date(cells.created_at / 1000),
    };
    const at = this.find(rows, row.id);
    if (rows[at]?.id === row.id) rows[at] = row;
    else rows.splice(at, 0, row);
  }

  /** Returns the row's index, or its insertion point. */
  find(rows, id) {
    let [low, high] = [0, rows.length];
    while (low < high) {
      const middle = (low + high) >> 1;
      if (rows[middle].id < id) low = middle + 1;
      else high = middle;
    }
    return low;
  }
}

/** Measures the milliseconds for 20,000 single-row changes in both variants, excluding task overhead. */
async function changes() {
  const frames = (id) =>
    Array.from({ length: CHANGES }, (_, n) => {
      // Half of the changes are inserts, and half are updates.
      const key = n % 2 === 0 ? ROWS + n : (n * 7) % ROWS;
      const row = {
        ...rowOf(key),
        body: `changed ${n}`,
        _seq: seqOf(ROWS + n),
      };
      return JSON.stringify({
        type: "change",
        subscription_id: id,
        change_type: n % 2 === 0 ? "insert" : "update",
        rows: [row],
        ...(n % 2 === 1 && {
          old_values: [{ body: "before", id: row.id, _seq: seqOf(n) }],
        }),
        seq: Number(row._seq),
      });
    });
  const initial = Array.from({ length: ROWS }, (_, n) => rowOf(n));
  const lengths = new Set();
  const client = async () => {
    const { client, socket } = await connected();
    const live = client.live("SELECT * FROM chat.messages");
    const id = named(socket);
    socket.deliver(ack(id));
    socket.deliver(batch(id, initial, 1, false));
    await live.ready();
    let notifications = 0;
    live.onRows((rows) => {
      notifications += 1;
      lengths.add(rows.length);
    });
    const took = await inTasks(frames(id), (frame) => socket.deliver(frame));
    if (notifications !== CHANGES + 1)
      throw new Error(`notified ${notifications} times`);
    live.close();
    await client.disconnect();
    return took;
  };
  const handwritten = () => {
    const client = new HandwrittenClient();
    client.deliver(batch("s1", initial, 1, false));
    client.onRows = (rows) => lengths.add(rows.length);
    return inTasks(frames("s1"), (frame) => client.deliver(frame));
  };
  const nothing = () => inTasks(frames("s1"), () => {});
  const [ours, hand, tasks] = await medianTimes(client, handwritten, nothing);
  // The row count grows by one for every second change.
  if (lengths.size !== CHANGES / 2 + 1)
    throw new Error(`${lengths.size} lengths`);
  return { ours: ours - tasks, handwritten: hand - tasks };
}

globalThis.measure = async () => ({
  batches: await batches(),
  changes: await changes(),
});
