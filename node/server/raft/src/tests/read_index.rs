//! Linearizable reads by ReadIndex (thesis 6.4).

use raftlog_model::ids::OperationIndex;

use super::*;

#[test]
fn t6_4_reads_through_any_member_see_acknowledged_operations() {
    let mut cluster = RaftTestCluster::new(3);
    let leader = cluster.elect();
    cluster.submit(leader, 1);
    for (request, n) in (10..).zip(1..=3) {
        let now = cluster.now;
        cluster.raft(n).read_index(now, request);
        cluster.flush(n);
        cluster.deliver();
        assert_eq!(cluster.reads[&request], Some(1), "through member {n}");
    }
}

#[test]
fn t6_4_partitioned_leader_answers_no_reads() {
    let mut cluster = RaftTestCluster::new(3);
    let leader = cluster.elect();
    cluster.isolated.insert(leader);
    // Let its lease expire.
    cluster.now = cluster.now + cluster.members[&leader].config().lease();
    let now = cluster.now;
    cluster.raft(leader).read_index(now, 1);
    cluster.flush(leader);
    cluster.deliver();
    assert!(cluster.reads.is_empty());
    cluster.run(Duration::from_secs(4));
    assert_eq!(cluster.reads[&1], None);
}

#[test]
fn t6_4_single_voter_answers_reads_that_precede_its_first_commit() {
    let mut raft = member(
        1,
        1,
        RaftConfig::new(id(1)),
        &TestRaftDisk::default(),
        MonotonicTime(0),
    );
    let now = raft.deadline();
    raft.tick(now);
    let persist = |effects: Vec<ReplicaEffect>| {
        effects.into_iter().find_map(|effect| match effect {
            ReplicaEffect::Persist(persist) => Some(persist.ticket),
            _ => None,
        })
    };
    let vote = persist(raft.flush(now)).unwrap();
    raft.persisted(now, vote);
    let noop = persist(raft.flush(now)).unwrap();
    raft.read_index(now, 7);
    raft.persisted(now, noop);
    assert!(
        raft.flush(now)
            .contains(&ReplicaEffect::ReadReady(7, Some(OperationIndex(0))))
    );
}

#[test]
fn t6_4_responses_to_many_reads_take_several_messages() {
    let mut cluster = RaftTestCluster::new(3);
    let leader = cluster.elect();
    let reader = cluster.followers(leader)[0];
    let count = 2 * READS_MAX as u64 + 1;
    let now = cluster.now;
    for request in 1..=count {
        cluster.raft(reader).read_index(now, request);
    }
    // The leader receives all of them before it responds.
    for effect in cluster.raft(reader).flush(now) {
        if let ReplicaEffect::Send(message) = effect {
            cluster.raft(leader).message(now, message);
        }
    }
    cluster.sent.clear();
    cluster.flush(leader);
    for message in &cluster.sent {
        if let ToyMessageBody::AppendEntries(append) = &message.body {
            assert!(append.read_responses.len() <= READS_MAX);
        }
    }
    cluster.deliver();
    assert_eq!(cluster.reads.len() as u64, count);
}

#[test]
fn t6_4_response_to_a_read_before_a_restart_is_not_reused() {
    let mut cluster = RaftTestCluster::new(3);
    let leader = cluster.elect();
    let reader = cluster.followers(leader)[0];
    let other = cluster.followers(leader)[1];
    let read = |cluster: &mut RaftTestCluster| {
        let now = cluster.now;
        cluster.raft(reader).read_index(now, 1);
        cluster.flush(reader);
    };
    // A read that starts before an operation is committed, and whose round no member acknowledges.
    let now = cluster.now;
    cluster.raft(leader).submit(now, 1, "op");
    cluster.flush(leader);
    let append = std::mem::take(&mut cluster.queue);
    read(&mut cluster);
    let request = cluster.queue.pop_back().unwrap();
    cluster.raft(leader).message(now, request);
    cluster.flush(leader);
    cluster.queue.clear();
    cluster.queue.extend(append);
    while let Some(message) = cluster.queue.pop_front() {
        let to = message.to.get();
        if to != reader && message.from != id(reader) {
            cluster.raft(to).message(now, message);
            cluster.flush(to);
        }
        if cluster.responses.contains_key(&1) {
            break;
        }
    }
    cluster.queue.clear();
    assert_eq!(cluster.index_of(1), 1, "acknowledged");
    // The reader restarts, and sends a new read as soon as it hears the leader.
    cluster.restart(reader);
    cluster.raft(leader).peer_stream_broken(id(reader));
    cluster.isolated.clear();
    cluster.isolated.insert(other);
    cluster.now = cluster.now + Duration::from_secs(1);
    let now = cluster.now;
    cluster.raft(leader).tick(now);
    cluster.flush(leader);
    while cluster.members[&reader].leader().is_none() {
        let message = cluster.queue.pop_front().unwrap();
        if message.to == id(reader) {
            cluster.raft(reader).message(now, message);
            cluster.flush(reader);
        }
    }
    read(&mut cluster);
    cluster.deliver();
    assert_eq!(cluster.reads[&1], Some(1));
}
