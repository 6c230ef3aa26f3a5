// The messages of the HTTP API, as far as the pages use them, and the types that all modules share.

type Params = Record<string, string | number | boolean | null | undefined>;
type Tone = "good" | "warn" | "bad" | "idle" | "unknown";
type State = { tone: Tone; label: string };
type Problem = { reason: string; message: string };
type Resource<T> = { data: T | null; error: Problem | null };
type Paged = { nextPageToken: string };

type Attributes = Record<string, string | number | boolean | null | undefined | ((event: Event) => unknown)>;
type View = { tag: string; attributes: Attributes; children: (View | string)[] };
type Child = View | string | number | false | null | undefined | Child[];
type Column<T> = {
  title: string;
  cell: (row: T) => Child;
  sort?: (row: T) => string | number;
  kind?: "number" | "actions" | "wide";
};

type Header = { memberId: number; leaderId: number; revision: number; epoch: number | string };
type Access = {
  enforced: boolean;
  tokenId: string;
  roles: string[];
  rules: string[];
  keyRules: string[];
  mirrorRules: string[];
  tokenProblem: string;
  subject?: string;
};
type Provider = { name: string; url: string; clientId: string };
type Member = {
  id: number;
  name: string;
  voter: boolean;
  clientAddress: string;
  peerAddress: string;
  matchedIndex: number | null;
  lastHeardMs: number | null;
  freeDiskBytes: number | null;
  zone?: string;
  spare?: boolean;
  catchUp?: { entriesBehind: number; snapshotPercent: number | null } | null;
};
type Listener = { mode: string; certificateExpiresMs: number | null; problem: string };
type Status = {
  header: Header;
  version: string;
  ready: boolean;
  instances: number;
  verdict?: string;
  problems?: ClusterProblem[];
  zones?: ZoneSurvival[];
  detailsHidden: boolean;
  members: Member[];
  silentMembers: { memberId: number }[];
  security: { accessEnforced: boolean; client: Listener | null; peer: Listener | null } | null;
};
type ZoneSurvival = { zone: string; voters: number; survives: boolean | null };
type ClusterProblem = { kind: string; memberId: number; message: string; advice: string };
type MemberList = { header: Header; members: Member[]; lastLogIndex: number };
type Cluster = { status: Status; list: MemberList | null };
type OriginStatus = {
  name: string;
  namespace: string;
  copies: number;
  standby: number;
  suspect: number;
  renewedAgoMs: number | null;
};

type Endpoint = { address: string; port: number; protocol: string };
type Check = {
  name: string;
  endpoint: number;
  intervalMs: number;
  http: { method: string; path: string } | null;
  tcp: object | null;
  grpc: { service: string } | null;
  options: { method: string } | null;
};
type CheckState = { check: Check; health: string; output: string };
type Instance = {
  namespace: string;
  service: string;
  id: string;
  version: string;
  endpoints: Endpoint[];
  weight: number;
  region: string;
  zone: string;
  metadata: Record<string, string>;
  tags: string[];
  health: string;
  availability: string;
  liveness: string;
  owner: string;
  registeredAtMs: number;
  overrides: string[];
  leaseId: number;
  checks: CheckState[];
  load: number | null;
  origin: { name: string; standby: boolean; idle: boolean } | null;
};
type Explained = { instance: Instance; included?: boolean; explanation?: string };
type Laggard = { memberId: number; session: { clientId: string; address: string } | null; problem: string };
type Propagation = { laggards: Laggard[]; laggardCount: number; skipped: Laggard[] };
type HostChange = {
  results: ({ namespace: string; service: string; id: string; changed: boolean; overridden: boolean } & Problem)[];
  skippedCopies: number;
  otherNamespaces: number;
  propagation: Propagation | null;
};
/** Idle standby copies count only as `standby`. */
type Summary = {
  name: string;
  instances: number;
  available: number;
  suspect?: number;
  standby?: number;
  /** The standby copies among the available instances. They do not count towards the minimum. */
  failover?: number;
  minAvailable?: number;
};
type Metrics = { namespace: string; service: string; minAvailable: number } & Record<
  "available" | "failover" | "suspect" | "unhealthy" | "lapsed" | "draining" | "disabled",
  number
>;
type Service = Summary & Metrics;
type Host = Omit<Summary, "name"> & { address: string; services: string[]; zones: string[] };
type CatalogQuery = { kind: "search" | "hosts" | "host"; text: string };
type CatalogResult = { total: number; instances: Instance[]; hosts: Host[] };
type CatalogUpdate = { problem: string; isLoaded: boolean };

type GuardScope = {
  service?: { namespace: string; service: string } | null;
  zone?: string | null;
  namespace?: string | null;
  cluster?: object | null;
};
type Guard = { scope: GuardScope; cause: string; suspect: number; leased: number; remainingMs: number };
type OverrideTarget = {
  namespace: string;
  service: string;
  disable?: { id: string } | null;
  weight?: { id: string } | null;
  zoneOut?: { zone: string } | null;
  versionDisable?: { version: string } | null;
  versionWeight?: { version: string } | null;
};
type Override = { target: OverrideTarget; weight: number; reason: string; setAtMs: number; remainingMs: number | null };
type Usage = { instances: number; keys: number; bytes: number };
type NamedUsage = { name: string; usage: Usage };
type QuotaLimit = "maxInstances" | "maxKeys" | "maxBytes";
type Quota = { pattern: string; usage: Usage; keysHidden: boolean } & Record<QuotaLimit, number | null>;
type LimitUsage = { name: string; used: number; limit: number };
type TokenUsage = LimitUsage & { tokenId: string };
type UsageReport = {
  limits: LimitUsage[];
  total: Usage;
  namespaces: NamedUsage[];
  services: NamedUsage[];
  prefixes: NamedUsage[];
  tokens: TokenUsage[];
  truncated: boolean;
};
type TrafficTarget = { endpoint: Endpoint | null; version: string; zone: string; weight: number };
type TimelineEvent = {
  atMs: number;
  localTime: boolean;
  revision: number;
  namespace: string;
  service: string;
  key: string;
  id: string;
  category: string;
  action: string;
  explanation: string;
  author: { name: string; tokenId: string; team: string; address: string } | null;
  /** More than 1 for the summary of a revision. */
  count: number;
  addresses: string[];
  before: TrafficTarget | null;
  after: TrafficTarget | null;
};
type TimelineGap = { firstRevision: number; lastRevision: number; sinceMs: number; untilMs: number };
type Timeline = {
  events: TimelineEvent[];
  gaps: TimelineGap[];
  sinceMs: number;
  dropped: boolean;
  periodStartMs: number | null;
} & Paged;
type ChartPoint = { atMs: number; counts: number[]; lowest: number };
type Chart = { versions: string[]; points: ChartPoint[]; truncated: boolean };
type Caller = {
  name: string;
  address: string;
  service: string;
  api: string;
  version: string;
  lastLookupAtMs: number;
  watching: boolean;
};
type Observation = { memberId: number; state: string; sinceMs: number | null; dropped: boolean };
/** `members` has the entries of all pages. */
type Callers = { callers: Caller[]; readers: Caller[]; members: Observation[] } & Paged;

type KeyEntry = {
  key: string;
  value: string;
  size: number;
  flags: number | string;
  revision: number;
  deleted: boolean;
  holder: { leaseId: number; token: number; consulSession: string; neverEnds: boolean } | null;
  writtenAtMs: number | null;
  author: string;
  comment: string;
};
type Role = {
  name: string;
  rules: string[];
  keyRules: { rules: string[] } | null;
  mirrorRules: { rules: string[] } | null;
};
type Token = {
  id: string;
  roles: string[];
  description: string;
  createdAtMs: number;
  expiresAtMs: number | null;
  expired: boolean;
  lastUsedAtMs?: number | null;
  observedSinceMs?: number | null;
};
