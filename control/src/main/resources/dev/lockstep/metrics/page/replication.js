// The sections for a pair, an agent and a hub, and their recommended actions.
import {badge, bytes, card, clock, count, duration, facts, html, notice, progress} from './ui.js';

const TONES = {
  ok: ['running', 'protected', 'testing', 'up-to-date', 'in-sync', 'connected', 'available'],
  busy: ['syncing', 'synchronising', 'failing-over', 'returning', 'recovered'],
  bad: ['failed', 'paused', 'stale', 'disconnected', 'split-brain', 'unavailable'],
  idle: ['empty', 'unknown'],
};

/** States that are not listed in TONES are warnings. */
const tone = label => Object.keys(TONES).find(each => TONES[each].includes(label)) ?? 'warn';
const state = label => badge(tone(label), label);

/** Returns whether the data is replicated as configured. */
export function isRedundant({pair, agent, machines = []}) {
  return !(pair?.verification?.differingBytes > 0) && [pair?.state, pair?.arbiter, agent?.state, ...machines.map(machine => machine.state)]
    .every(label => !label || tone(label) === 'ok');
}

/** Returns a notice for each error and each recommended action. */
export function advice({pair, agent, machines = [], failures}) {
  const notices = [];
  const add = (name, error, action) => {
    if (error && !failures.includes(`${name}: ${error}`)) notices.push(notice('warn', name, error));
    if (action) notices.push(notice('warn', `Recommended action for ${name}`, action));
  };
  if (pair) add(pair.name, pair.error, pair.advice);
  if (pair?.holdReason) add(pair.name, `Writes wait for ${pair.holdReason}.`);
  if (pair?.verification?.differingBytes > 0) {
    add(pair.name, `The copies differ in ${bytes(pair.verification.differingBytes)}.`, '`lockstep colo verify` lists the ranges, and `--repair` corrects them.');
  }
  if (pair?.hook?.error) add(`Hook ${pair.hook.name}`, pair.hook.error);
  if (agent) add(agent.machine, agent.problem, agent.advice);
  for (const machine of machines) {
    const needsAction = !['protected', 'synchronising'].includes(machine.state) || machine.damagedFiles > 0;
    add(machine.name, machine.error, needsAction && machine.advice);
  }
  return notices;
}

/** The host part of an address that stands for all interfaces. */
const WILDCARD = /^(0\.0\.0\.0|\[[0:]+\])/;

function host(label, role, diskState, address) {
  return html('div', 'host',
    html('div', 'label', label),
    html('div', 'row', html('h3', {}, role), diskState && html('span', 'end', diskState)),
    html('div', 'muted mono', address));
}

const link = connection => html('div', `link ${tone(connection)}`, state(connection));

/** The peer's role and disk state, as far as they follow from this node's status. */
function peerOf({role, state, connection, inSync}) {
  if (connection !== 'connected') return ['unknown', 'unknown'];
  if (role !== 'primary') return ['primary', 'up-to-date'];
  return ['secondary', inSync ? 'up-to-date' : state === 'syncing' ? 'inconsistent' : 'outdated'];
}

function twoHosts(pair, hostName) {
  const [peerRole, peerDisk] = peerOf(pair);
  const disk = label => [html('span', 'label', 'disk '), state(label)];
  return [
    html('div', 'hosts',
      host('This node', pair.role, disk(pair.disk), pair.monitor?.replace(WILDCARD, hostName)),
      link(pair.connection),
      host('Peer', peerRole, disk(peerDisk), pair.peer?.address)),
    pair.sync && progress(html('b', {}, 'Resync'), pair.sync.copiedBytes, pair.sync.totalBytes, pair.sync.secondsLeft)];
}

function members({members, node}) {
  return [
    html('div', 'members', members.map(member =>
      host(member.name === node ? `${member.name} (this node)` : member.name, member.role, state(member.state), member.address))),
    members.map(({name, sync}) => sync && progress(html('b', {}, `Resync of ${name}`), sync.copiedBytes, sync.totalBytes, sync.secondsLeft))];
}

export function pairCard(pair, hostName) {
  return card([`${pair.members ? 'Volume' : 'Pair'} ${pair.name}`, state(pair.state)],
    pair.members ? members(pair) : twoHosts(pair, hostName),
    facts({
      'Mode': pair.mode,
      'Disk': pair.members && state(pair.disk),
      'In sync': pair.inSyncReplicas != null && `${pair.inSyncReplicas} of ${pair.members.length}`,
      'Minimum': pair.minReplicas,
      'Last verified': pair.verification && `${duration(pair.verification.ageSeconds)} ago`,
      'Out of sync': pair.outOfSyncBytes != null && bytes(pair.outOfSyncBytes),
      'Arbiter': pair.arbiter ? state(pair.arbiter) : 'none',
      'Clients': pair.clients?.connections,
      'Waiting requests': pair.clients?.waitingRequests > 0 && pair.clients.waitingRequests,
      'Writes': pair.holdsWrites && badge('bad', 'suspended'),
      'Checkpoint buffers': pair.bufferUse && `${bytes(pair.bufferUse.bytes)} of ${bytes(pair.bufferUse.limitBytes)}`,
      ...Object.fromEntries(pair.disks.map(each => [`Disk ${each.name}`, `${each.file}, ${bytes(each.sizeBytes)}`])),
    }));
}

export function agentCard(agent) {
  return card([`Machine ${agent.machine}`, state(agent.state)],
    html('div', 'hosts',
      host('This host', 'agent', null, agent.volumes.join(', ')),
      link(agent.state === 'away' ? 'disconnected' : 'connected'),
      host('Replica', 'hub', null, agent.hub)),
    facts({
      'Replication lag': agent['behind-ms'] < 0 ? 'no recovery point yet' : duration(agent['behind-ms'] / 1000),
      'Queued': bytes(agent['waiting-bytes']),
      'Out of sync': bytes(agent['stale-bytes']),
    }));
}

/** One element of hub-timeline: a bar for each interval that has recovery points, darker where they are dense. */
function timeline({fromMs, toMs, bucketMs, counts, named}) {
  if (!counts.length) return null;
  const percent = millis => `${100 * millis / (toMs - fromMs)}%`;
  const most = Math.max(...counts);
  return [
    html('div', {class: 'timeline', role: 'img', 'aria-label': `Recovery points since ${clock(fromMs)}`},
      counts.map((points, index) => points > 0 && html('span', {
        title: `${clock(fromMs + index * bucketMs)}: ${points} recovery point${points > 1 ? 's' : ''}`,
        style: {
          left: percent(index * bucketMs),
          width: `calc(${percent(bucketMs)} - 1px)`,
          opacity: .35 + .65 * Math.log1p(points) / Math.log1p(most),
        },
      })),
      named.map(({name, timeMs}) => html('span', {class: 'mark', title: name, style: {left: percent(timeMs - fromMs)}}))),
    html('div', 'axis label',
      [0, 1, 2, 3].map(step => html('span', {}, clock(fromMs + step * (toMs - fromMs) / 4))), html('span', {}, 'now')),
    named.length > 0 && html('div', 'marks row', html('span', 'label', 'Named points'),
      named.slice(-8).map(({name, timeMs}) => badge('write', `${name}, ${clock(timeMs)}`)))];
}

export function hubCard(machines, timelines) {
  return card('Protected machines', !machines.length && html('p', 'muted', 'No agent has connected yet.'),
    machines.map(machine => html('div', 'machine',
      html('div', 'row', html('h3', {}, machine.name), state(machine.state)),
      facts({
        'Agent': machine.connected ? 'connected' : 'disconnected',
        'Replication lag': machine.lagSeconds != null && duration(machine.lagSeconds),
        'Out of sync': machine.staleBytes > 0 && bytes(machine.staleBytes),
        'Recovery points': count(machine.moments),
        'Journal': bytes(machine.journalBytes),
        'Damaged files': machine.damagedFiles > 0 && badge('bad', machine.damagedFiles),
      }),
      timelines.filter(each => each.name === machine.name).map(timeline))));
}
