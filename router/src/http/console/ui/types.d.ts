// The documents that the pages read, as far as they use them. `/openapi.json` describes those of the API in full, and
// `views.rs` makes those below `/console/`. Times are RFC 3339 strings, and durations are seconds.

declare namespace Api {
  type Metadata = Record<string, string>;
  type Page = { next: string | null };

  /** The fields that holders, waiters and earlier holders share. */
  type Party = { holder: string; sessionId: string; mode: string; candidateId?: string; metadata: Metadata };
  type Holder = Party & {
    lockId: string;
    fencingToken: number;
    acquiredAt: string;
    expiresAt: string | null;
    sessionTtl: number;
    permits?: number;
  };
  type Waiter = Party & { priority: number; waitingSince: string; expectedAt?: string; hierarchy?: boolean };
  type PastHolder = Party & {
    lockId: string;
    fencingToken: number;
    acquiredAt: string;
    endedAt: string;
    heldFor: number;
    waitedMs: number;
    reason: string;
    breakReason?: string;
  };
  type Lock = {
    lockName: string;
    holders: Holder[];
    holderCount: number;
    queue: Waiter[];
    queueLength: number;
    lockDelayUntil: string | null;
    expectedFreeAt?: string | null;
    expectedFreeBy?: string | null;
    intents?: { shared: number; exclusive: number; first?: { lockName: string; holder: string; mode: string }[] };
  };
  type Locks = Page & { locks: Lock[] };
  type HotLocks = { locks: { lockName: string; waiters: number }[] };
  type History = { holders: Holder[]; history: PastHolder[] };

  type Session = {
    sessionId: string;
    clientId: string;
    createdAt: string;
    lastHeartbeat: string | null;
    longestSilence: number | null;
    ttl: number;
    state: "open" | "closing";
    metadata: Metadata;
  };
  type Sessions = Page & { sessions: Session[] };

  type Election = {
    leaderId: string | null;
    electedAt: string | null;
    fencingToken: number | null;
    sessionId: string | null;
    candidates: Waiter[];
    candidateCount: number;
  };
  type ListedElection = Election & { electionName: string };

  type Job = {
    jobName: string;
    host: string;
    startedAt: string;
    endedAt: string | null;
    outcome: string;
    detail: string | null;
    atLeast: number;
    dueAt: string;
    lastSuccessAt: string | null;
    failures: number;
    overdue: boolean;
    lastSkip: { host: string; at: string } | null;
  };

  type Version = { version: number; updatedAt: string; contentType?: string; size: number; deleted?: boolean };
  type Versions = { versions: Version[] };
  type Configs = Page & { configs: (Version & { path: string })[] };

  type Service = { service: string; total: number; healthy: number };
  type Instance = {
    instanceId: string;
    address: string;
    port: number;
    tags: string[];
    weight: number;
    metadata: Metadata;
    health: "passing" | "warning" | "critical";
    registeredAt: string;
  };
  type Instances = Page & Service & { instances: Instance[] };

  type Event = {
    event: string;
    kind: "lock" | "election" | "config" | "service";
    name: string;
    at: string;
    shard: number;
    revision: number;
    sessionId?: string;
    holder?: string;
    candidateId?: string;
    fencingToken?: number;
    reason?: string;
    version?: number;
    instanceId?: string;
    health?: string;
  };

  type Address = { id: number; quic: string; http: string | null; domain: string | null };
  type Cluster = { cluster: string; nodes: Address[] };
  type Node = Address & {
    state: "active" | "draining" | "leaving";
    reachable: boolean;
    error?: string;
    version: string | null;
    leads: number | null;
    replicas: number;
  };
  type Nodes = { nodes: Node[] };
  type Replica = { node: number; reachable: boolean; lag: number | null; applied: number | null };
  type Shard = { id: number; leader: number | null; term: number | null; replicas: Replica[] };
  type Shards = { placement: Shard | null; shards: Shard[] };
  type Move = { shard: number; from: number[]; to: number[]; age: number; waitsFor: string };
  type Moves = { moves: Move[]; blocked: { shards: number[]; why: string }[] };

  /** `rules` is null if the caller is not restricted. */
  type Caller = { version: string; readOnly: boolean; identity: string | null; rules: string[] | null };
  /** `ledMs`, `writes`, `commits` and `commitMs` count from the start of the leader's term. */
  type ShardLoad = {
    id: number;
    term: number;
    ledMs: number;
    grants: number;
    waiters: number;
    sessions: number;
    writes: number;
    commits: number;
    commitMs: number;
  };
  type Load = { shardCount: number; shards: ShardLoad[] };
  /** Sizes are bytes, and `certificateExpires` is Unix time. */
  type NodeVitals = { id: number; diskFree: number | null; diskLow: number | null; certificateExpires: number | null };
  type Vitals = { nodes: NodeVitals[] };
  type ClientRates = { client: string; requestsPerSecond: number; acquiresPerSecond: number };
  type Clients = { clients: ClientRates[]; missingNodes: number[] };
  type Finding = { code: string; what: string; why: string; do: string };
  type Report = { healthy: boolean; findings: Finding[]; notes: Finding[]; fine: string[]; unknown: string[] };
  /** Each client waits for the next, and the last for the first. A long cycle has only its first steps. */
  type Cycle = { steps: { holder: string; sessionId: string; waitsFor: string }[]; length: number };
  /** A grant that is in the way of a lock's waiters. In a hierarchy, `lockName` can be above or below that lock. */
  type Blocker = { lockName: string; holder: string; sessionId: string; acquiredAt: string };
  type Waits = { cycles: Cycle[]; obstacles: (Blocker & { awaited: string })[]; incomplete: string | null };
  type Drains = { declined: { id: number; why: string }[] };
  /** Lines that were replaced. Each range ends behind its last line, and can be empty. */
  type LineChange = { before: [number, number]; after: [number, number] };
}

/** A configuration value. The text is null if it is not UTF-8, and the type is null if there is no value. */
type Value = { text: string | null; contentType: string | null };

/** The content of an element. Strings always become text, and `false`, `null` and `undefined` are left out. */
type Child = Node | string | number | false | null | undefined | Child[];
type Tone = "good" | "warn" | "bad" | "quiet";

/** The part of the address behind `#`: `/section/name?params`. */
type Route = { section: string; name: string | null; params: URLSearchParams };

/** Rows of a list, and where it goes on. A scan that stopped early has the number of rows that it looked at. */
type Rows<Row> = Api.Page & { rows: Row[]; gaveUpAfter?: number };

/** The state of a read that is kept up to date. After an error, `data` is the last good document. */
type Resource<T> = { data?: T; error?: import("./lib/api.js").Problem; stale?: boolean };
