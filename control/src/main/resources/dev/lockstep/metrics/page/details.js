// The view of one volume or guest of a cluster.
import {throughput} from './charts.js';
import {hostView} from './hosts.js';
import {backupAge, diskTable, replicaRole, replicaState, scrubAge} from './lists.js';
import {OVERVIEW, link, nameLink, state, tone} from './route.js';
import {ago, badge, bytes, card, clock, count, duration, facts, html, meter, notice, table} from './ui.js';

const time = text => text ? clock(Date.parse(text)) : null;
const interval = seconds => duration(seconds).replace(/ 0 \w+$/, '');

const used = ({usedBytes}) => usedBytes == null ? '–' : bytes(usedBytes);

function usage(usedBytes, sizeBytes) {
  return usedBytes == null ? null : [meter(['busy', usedBytes / sizeBytes]), bytes(usedBytes)];
}

function summary(kind, {name, warnings, notices}, label, values) {
  return html('section', {},
    html('div', 'row heading', html('span', 'muted', kind), html('h2', {}, name), state(label)),
    facts(values),
    warnings.map(note => notice(tone(label) === 'bad' ? 'bad' : 'warn', 'Problem', note)),
    notices.map(note => notice('busy', 'Notice', note)));
}

function replicasCard(volume) {
  return card('Replicas', table(volume.members, {
    'Host': replica => nameLink('host', replica.host),
    'Role': replica => replicaRole(volume, replica),
    'State': replicaState,
    ...volume.members.some(replica => replica.drive) && {'Drive': replica => replica.drive},
    'Used, with snapshots': replica => usage(volume.usage.get(replica.host), volume.sizeBytes),
  }));
}

function scheduleFacts(title, runs) {
  return !runs ? facts({[`Last ${title}`]: html('span', 'muted', 'no schedule')}) : [
    facts({
      [`Last ${title}`]: backupAge(runs),
      'Every': interval(runs.schedule.intervalSeconds),
      'Next': runs.runningOn ? `running on ${runs.runningOn}` : time(runs.next),
      'Repository': runs.schedule.settings.repo,
    }),
    runs.failures > 0 && notice('warn', `Failed at ${time(runs.lastErrorTime)}`, runs.lastError)];
}

function scrubFacts(volume) {
  const {ageSeconds, repairedBytes, differingBytes, progressBytes, obstacle} = volume.scrub;
  return facts({
    'Last scrub': [scrubAge(volume), ageSeconds != null && !repairedBytes && !differingBytes && [' ', badge('ok', 'no differences')]],
    'Next scrub': obstacle ?? (progressBytes > 0 && `has reached ${Math.floor(100 * progressBytes / volume.sizeBytes)} %`),
  });
}

/** The snapshots of a guest's volumes that were taken together are one row. */
function snapshotsCard(details, nowMs) {
  if (!details?.snapshots) return card('Snapshots', html('p', 'muted', details ? `Unknown: ${details.error}` : 'Loading…'));
  const groups = [...Map.groupBy(details.snapshots, snapshot => snapshot.id).values()].toReversed();
  const copies = group => group.reduce((worst, each) => each.copies - each.replicas < worst.copies - worst.replicas ? each : worst);
  return html('div', 'bounded', card(['Snapshots', html('span', 'label', count(groups.length))],
    !groups.length ? html('p', 'muted', 'There are no snapshots.') : table(groups, {
      'Name': ([first]) => [html('b', {}, first.name), first.quiesced && [' ', badge('idle', 'quiesced')]],
      'Taken': ([first]) => [time(first.time), html('span', 'muted', `, ${ago(Math.max(0, nowMs - Date.parse(first.time)) / 1000)}`)],
      'By': ([first]) => first.owner,
      'Copies': group => {
        const {copies: present, replicas} = copies(group);
        return present < replicas ? badge(present ? 'warn' : 'bad', `${present} of ${replicas}`) : count(present);
      },
      'Used#': group => bytes(group.reduce((before, each) => before + each.usedBytes, 0)),
    })));
}

function volumeView(volume, {io, details, nowMs}) {
  const {iops = 0, bytesPerSecond = 0} = volume.limits ?? {};
  return [
    summary('Volume', volume, volume.health, {
      'Size': bytes(volume.sizeBytes),
      'Used': used(volume),
      'In sync': `${volume.inSync} of ${volume.replicas}`,
      'Clients': !volume.clients ? 'none'
        : volume.clientHosts.map(({host, clients}, index) => [index > 0 && ', ', `${count(clients)} on `, nameLink('host', host)]),
      'Guest': nameLink('guest', volume.guest),
      'Holder': nameLink('host', volume.holder),
      'Drive class': volume.driveClass,
      'Limits': [iops && `${count(iops)} IOPS`, bytesPerSecond && throughput(bytesPerSecond)].filter(Boolean).join(', ') || null,
      'URI': html('code', {}, volume.export),
    }),
    io(volume.io),
    html('div', 'halves', replicasCard(volume), card('Protection',
      scrubFacts(volume), scheduleFacts('backup', volume.backup), scheduleFacts('scheduled snapshot', volume.snapshot))),
    snapshotsCard(details, nowMs)];
}

function guestView(guest, {io, details, nowMs}) {
  return [
    summary('Guest', guest, guest.state, {
      'Host': nameLink('host', guest.host),
      'Migrates to': guest.destination,
      'Paused by': guest.pauseReason,
      'Size': bytes(guest.sizeBytes),
      'Used': used(guest),
      'Restarts elsewhere after': interval(guest.restartAfterSeconds),
      'Last restart': guest.restartCause,
    }),
    io(guest.io),
    card('Volumes', diskTable(guest.disks)),
    html('div', 'halves', snapshotsCard(details, nowMs),
      card('Protection', scheduleFacts('backup', guest.backup), scheduleFacts('scheduled snapshot', guest.snapshot)))];
}

const VIEWS = {host: hostView, volume: volumeView, guest: guestView};

/**
 * `data` has the status `cluster`, its time `nowMs`, and the result of `join` as `items`. Its `io` returns the card with the charts
 * for some present rates. Its `details` is the content of details.json, or has only `error`; it is undefined until it has been loaded.
 */
export function detailsView(kind, name, data) {
  const item = data.items[`${kind}s`].find(each => each.name === name);
  return html('div', 'details',
    html('nav', {}, link(OVERVIEW, '', '‹ Cluster')),
    item ? VIEWS[kind](item, data)
      : notice('warn', 'Not found', `The cluster has no ${kind} named ${name}.`));
}
