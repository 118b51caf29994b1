// Generated from link-core/src/retry.rs. To update it, run the tests with KALAMDB_UPDATE_REFERENCE=1.
// biome-ignore-all format: generated
export const TEMPORARY_CODES: string[] = ["CONFLICT", "RATE_LIMIT_EXCEEDED", "STORAGE_UNAVAILABLE", "NOT_LEADER", "CLUSTER_UNAVAILABLE", "LEADER_NOT_AVAILABLE", "SHUTTING_DOWN"];
export const UNKNOWN_OUTCOME_CODES: string[] = ["STORAGE_UNAVAILABLE", "CLUSTER_UNAVAILABLE", "INTERNAL_ERROR"];
export const NOT_APPLIED_STATUSES: number[] = [401, 429];
export const UNDECISIVE_STATUSES: number[] = [401, 403];
export const TEMPORARY_STATUSES: [number, number][] = [[429, 429], [500, 599]];
export const TRANSACTION_BACKOFF: [number, number] = [10, 1000];
export const PAUSE_MS: number = 250;
export const OUTAGE_PAUSE_MS_MAX: number = 2000;
export const HINT_PAUSE_MS: number = 60000;
