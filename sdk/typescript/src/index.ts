export type { Appended } from "./append.js";
export type { AppendOptions } from "./append-options.js";
export { Client } from "./client.js";
export type { CallOptions, ClientOptions, Logger } from "./cluster.js";
export { AppendError, ParkError, RaftlogError, RetryAfterError } from "./errors.js";
export type { NewOperation, Operation } from "./operation.js";
export type { Filter, Followed, FollowOptions, History, Selection, SubjectPage, SubjectQuery } from "./read.js";
export type { ConsumeOptions, ConsumerSettings, Delivery, Handler } from "./worker.js";
