// Starts a cluster of three or more server processes for a test file.
import { TestServer, until } from "./server.js";

/** Below the ports that the operating system assigns, so that a port stays free while its node restarts. */
const FIRST_PORT = 21_000;

/** Returns a loopback address that no other test process uses. Only Linux has more than one. */
function ownHost(): string {
  const { pid, platform } = process;
  if (platform !== "linux") return "127.0.0.1";
  return `127.${(pid >> 16) + 1}.${(pid >> 8) & 255}.${pid & 255}`;
}

/** A cluster whose nodes have the ids from 1 on, in the order of `nodes`. */
export class TestCluster {
  readonly nodes: [TestServer, TestServer, TestServer, ...TestServer[]];

  constructor(settings: Record<string, string> = {}, size: 3 | 5 = 3) {
    const host = ownHost();
    const first = FIRST_PORT + (process.pid % 1_000) * 10;
    const indexes = [...Array(size).keys()];
    const address = (index: number) => `${host}:${first + index}`;
    const node = (index: number) =>
      new TestServer({
        KALAMDB_SERVER_HOST: host,
        KALAMDB_SERVER_PORT: String(first + size + index),
        KALAMDB_CLUSTER_ADDRESS: address(index),
        KALAMDB_CLUSTER_PEERS: indexes.map(address).join(),
        KALAMDB_CLUSTER_SECRET: "cluster-secret-of-tests-0123456789",
        ...settings,
      });
    this.nodes = [node(0), node(1), node(2), ...indexes.slice(3).map(node)];
  }

  /** Starts the nodes that are not running, and waits until they are ready. */
  async start(): Promise<void> {
    const stopped = this.nodes.filter((node) => !node.isRunning);
    await Promise.all(stopped.map((node) => node.start()));
  }

  /** Returns the URLs of all nodes, starting with the node that a client should use first. */
  urlsFrom(first: TestServer): string[] {
    const others = this.nodes.filter((node) => node !== first);
    return [first, ...others].map(({ url }) => url);
  }

  /** Waits until a running node reports that it is the leader. */
  async leader(): Promise<TestServer> {
    let leader: TestServer | undefined;
    await until(async () => {
      for (const node of this.nodes)
        if (node.isRunning && (await isLeader(node))) leader = node;
      return leader !== undefined;
    }, "a leader");
    return leader as TestServer;
  }

  async dispose(): Promise<void> {
    await Promise.all(this.nodes.map((node) => node.dispose()));
  }
}

async function isLeader({ url, user, password }: TestServer): Promise<boolean> {
  const response = await fetch(`${url}/v1/api/cluster/health`, {
    headers: { authorization: `Basic ${btoa(`${user}:${password}`)}` },
  });
  return (
    ((await response.json()) as { is_leader?: boolean }).is_leader === true
  );
}
