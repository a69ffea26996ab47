/**
 * The client of the Raft Log Replicator. Begin with {@link io.raftlog.RaftlogClient}.
 *
 * <p>No argument or result is null. Later versions may add components to records, and then keep the
 * present constructors. So use accessors instead of record patterns.
 */
package io.raftlog;
