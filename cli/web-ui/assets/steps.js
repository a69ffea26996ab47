// The steps of an operation through the cluster, and of an election. Each returns its messages, which arrive only if the latest state says
// so, and a sentence for slow motion.

import { isLeading, placeOf, placeOfClient } from './drawing.js';
import { count, nodes, number } from './words.js';

export const leaderOf = (cluster) => cluster.members.find((member) => isLeading(cluster, member));

const othersThan = (leader, cluster) => cluster.members.filter((member) => member.error === null && member.address !== leader.address);
const numbersOf = (members) => members.map((member) => member.node);
const send = (from, to, arrives = true) => ({ from, to, arrives });

export const OPERATION = [
  ({ last, operations, leader }) => ({
    messages: [send(placeOfClient(), placeOf(leader))],
    text: operations === 1
      ? `Operation ${number(last)} reaches the leader, node ${leader.node}, which appends it to its log.`
      : `${number(operations)} operations, up to ${number(last)}, reach the leader, node ${leader.node}, which appends them to its log.`,
  }),
  ({ last, leader }, cluster) => {
    const followers = othersThan(leader, cluster);
    const late = followers.filter((member) => member.persisted < last);
    return {
      messages: followers.map((member) => send(placeOf(leader), placeOf(member), !late.includes(member))),
      text: `The leader writes to its disk and sends AppendEntries to the followers.${late.length ? ` Not yet on disk: ${nodes(numbersOf(late))}.` : ''}`,
    };
  },
  ({ last, operations, leader }, cluster) => {
    const holders = othersThan(leader, cluster).filter((member) => member.persisted >= last);
    return {
      messages: holders.map((member) => send(placeOf(member), placeOf(leader))),
      text: `The leader and ${count(holders.length, 'follower')} have ${operations === 1 ? 'it' : 'them'} on disk. A majority of ${cluster.voters} voters is enough to commit.`,
    };
  },
  ({ last }, cluster) => {
    const members = cluster.members.filter((member) => member.error === null && member.executes);
    const done = members.filter((member) => member.executed !== null && member.executed >= last);
    const late = members.filter((member) => !done.includes(member));
    return {
      messages: done.map((member) => send(placeOf(member), placeOf(member).executor)),
      text: `The client gets its answer, and the replicators execute.${late.length ? ` Not yet executed: ${nodes(numbersOf(late))}.` : ''}`,
    };
  },
];

export const ELECTION = [
  ({ leader }, cluster) => ({
    messages: othersThan(leader, cluster).map((member) => send(placeOf(leader), placeOf(member))),
    text: `Node ${leader.node} becomes a candidate in term ${leader.term}, and asks the others for their votes.`,
  }),
  ({ leader }, cluster) => ({
    messages: othersThan(leader, cluster).map((member) => send(placeOf(member), placeOf(leader))),
    text: `The others answer. A majority of ${cluster.voters} voters voted for node ${leader.node}, so it leads term ${leader.term}.`,
  }),
];
