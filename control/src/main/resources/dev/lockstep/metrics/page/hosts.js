// The table of a cluster's hosts, and the view of one host.
import {guestTable, replicaRole, replicaState} from './lists.js';
import {downtime, problemsCard} from './problems.js';
import {listLink, nameLink, state} from './route.js';
import {badge, bytes, card, count, facts, html, meter, table} from './ui.js';

const ROWS_MAX = 100;

export function poolMeter(freeBytes, poolBytes) {
  const share = 1 - freeBytes / poolBytes;
  return meter([share > 0.95 ? 'bad' : share > 0.9 ? 'warn' : 'busy', share]);
}

const free = ({poolBytes, freeBytes}) => poolBytes ? `${bytes(freeBytes)} free of ${bytes(poolBytes)}` : null;

const provisioned = host =>
  bytes(host.provisionedBytes) + (host.capacityBytes && host.capacityBytes !== host.poolBytes ? ` of ${bytes(host.capacityBytes)}` : '');

const states = ({online, mode, witness, absence, driveFailing, drives = []}) => [
  state(online ? 'online' : 'offline'),
  absence && [' ', online && [badge('bad', 'down'), ' '], html('span', 'muted', downtime(absence))],
  witness && [' ', html('span', 'muted', 'witness')],
  mode !== 'active' && [' ', state(mode)],
  drives.some(drive => drive.fault) && [' ', badge('bad', 'drive unusable')],
  driveFailing && [' ', badge('warn', 'drive failing')]];

export function hostsCard({hosts, host: self, etcd}) {
  const isMixed = hosts.some(host => host.format !== hosts[0].format);
  const works = host => host.online && !host.absence;
  return html('div', 'bounded', card('Hosts', table(hosts.toSorted((one, other) => works(one) - works(other)), {
    'Host': host => [nameLink('host', host.name), host.name === self && html('span', 'muted', ' (this host)')],
    'State': states,
    'Zone': host => host.zone || null,
    'Pool': host => free(host) && [poolMeter(host.freeBytes, host.poolBytes), free(host)],
    ...hosts.some(host => host.drives?.length > 1) && {'Drives#': host => host.drives.length || null},
    'Provisioned#': provisioned,
    'Replicas#': host => count(host.replicas),
    'Primaries#': host => count(host.primaries),
    'Version': host => host.format ? [host.version ?? 'older', isMixed && ` (format ${host.format})`] : null,
  }), etcd && html('p', 'label pages', `etcd: ${etcd.summary}`)));
}

function drivesCard(drives) {
  return card('Drives', table(drives, {
    'Drive': drive => drive.path,
    'Class': drive => drive.driveClass || null,
    'State': drive => [badge(drive.fault ? 'bad' : drive.state === 'ok' ? 'ok' : 'warn', drive.state ?? 'unknown'), drive.removing && ' removing'],
    'Space': ({freeBytes, totalBytes}) => totalBytes ? [poolMeter(freeBytes, totalBytes), free({freeBytes, poolBytes: totalBytes})] : null,
    'Provisioned#': drive => bytes(drive.provisionedBytes),
    'Replicas#': drive => count(drive.replicas),
  }));
}

/** The volumes that have a replica or clients on a host. Replicas that are not in sync come first. */
function volumesCard(name, volumes) {
  const here = list => list?.find(each => each.host === name);
  const isBehind = ({replica}) => Boolean(replica) && replica.state !== 'in-sync';
  const rows = volumes.map(volume => ({volume, replica: here(volume.members), clients: here(volume.clientHosts)?.clients}))
    .filter(row => row.replica || row.clients).sort((one, other) => isBehind(other) - isBehind(one));
  return html('div', 'bounded', card(['Volumes', html('span', 'label', count(rows.length))],
    !rows.length ? html('p', 'muted', 'The host has no replicas and no clients.') : table(rows.slice(0, ROWS_MAX), {
      'Volume': ({volume}) => nameLink('volume', volume.name),
      'Health': ({volume}) => state(volume.health),
      'Role': ({volume, replica}) => replica ? replicaRole(volume, replica) : 'no replica',
      'Replica': ({replica}) => replica && replicaState(replica),
      ...rows.some(row => row.replica?.drive) && {'Drive': ({replica}) => replica?.drive},
      'Size#': ({volume}) => bytes(volume.sizeBytes),
      'Used here#': ({volume}) => volume.usage.has(name) ? bytes(volume.usage.get(name)) : null,
      'Clients here#': ({clients}) => clients,
    }),
    rows.length > ROWS_MAX && html('p', 'pages', listLink({search: name}, `List all ${count(rows.length)} volumes`))));
}

function etcdRole(name, etcd) {
  const member = etcd?.members.find(({hosts}) => hosts.length === 1 && hosts[0] === name);
  return member && (!member.online ? badge('bad', 'unavailable') : member.leader ? 'leader' : member.learner ? 'learner' : 'member');
}

export function hostView(host, {cluster, items, io, nowMs}) {
  const guests = items.guests.filter(guest => [guest.host, guest.destination].includes(host.name));
  return [
    html('section', {},
      html('div', 'row heading', html('span', 'muted', 'Host'), html('h2', {}, host.name), states(host)),
      facts({
        'Monitor': host.monitor,
        'Zone': host.zone || null,
        'Pool': free(host),
        'Provisioned': provisioned(host),
        'Replicas': count(host.replicas),
        'Primaries': count(host.primaries),
        'Repaired blocks': host.repairedBlocks > 0 && count(host.repairedBlocks),
        // A status without a planner has no current leases.
        'Lease': !cluster.planner ? 'unknown' : host.leased ? 'held' : 'none',
        'etcd': etcdRole(host.name, cluster.etcd),
        'Version': host.version,
      })),
    problemsCard(cluster.problems.filter(problem => problem.host === host.name), [host], nowMs),
    host.drives?.length > 0 && drivesCard(host.drives),
    host.online && io(host.io),
    guests.length > 0 && html('div', 'bounded', card(['Guests', html('span', 'label', count(guests.length))], guestTable(guests))),
    volumesCard(host.name, items.volumes)];
}
