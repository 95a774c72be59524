// The view of one volume or guest of a cluster.
import {throughput} from './charts.js';
import {backupAge, diskTable, scrubAge} from './lists.js';
import {link, nameLink, state, tone} from './route.js';
import {ago, badge, bytes, card, clock, count, duration, facts, html, meter, notice, table} from './ui.js';

const time = text => text ? clock(Date.parse(text)) : null;
const interval = seconds => duration(seconds).replace(/ 0 \w+$/, '');

/** Returns the space of a volume's largest replica; null if no host has reported one. */
function used(volume, details) {
  const sizes = Object.values(details?.usage?.[volume.name] ?? {});
  return sizes.length ? Math.max(...sizes) : null;
}

function usage(usedBytes, sizeBytes) {
  return usedBytes == null ? null : [meter(['busy', usedBytes / sizeBytes]), bytes(usedBytes)];
}

function summary(kind, {name, notes = []}, label, values) {
  return html('section', {},
    html('div', 'row heading', html('span', 'muted', kind), html('h2', {}, name), state(label)),
    facts(values),
    notes.map(note => notice(tone(label) === 'bad' ? 'bad' : 'warn', 'Note', note)));
}

function replicasCard(volume, details) {
  return card('Replicas', table(volume.members, {
    'Host': replica => html('b', {}, replica.host),
    'Role': replica => (replica.host === volume.primary ? 'primary' : 'secondary') + (replica.leaving ? ', leaving' : ''),
    'State': replica => [state(replica.state), replica.totalBytes > 0 && ` ${Math.floor(100 * replica.copiedBytes / replica.totalBytes)} %`],
    'Used, with snapshots': replica => usage(details?.usage?.[volume.name]?.[replica.host], volume.sizeBytes),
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

function volumeView(volume, io, details, nowMs) {
  const {iops = 0, bytesPerSecond = 0} = volume.limits ?? {};
  const usedBytes = used(volume, details);
  return [
    summary('Volume', volume, volume.health, {
      'Size': bytes(volume.sizeBytes),
      'Used': usedBytes == null ? '–' : bytes(usedBytes),
      'In sync': `${volume.inSync} of ${volume.replicas}`,
      'Clients': count(volume.clients),
      'Guest': nameLink('guest', volume.guest),
      'Limits': [iops && `${count(iops)} IOPS`, bytesPerSecond && throughput(bytesPerSecond)].filter(Boolean).join(', ') || null,
      'URI': html('code', {}, volume.export),
    }),
    io(volume.io),
    html('div', 'halves', replicasCard(volume, details), card('Protection',
      scrubFacts(volume), scheduleFacts('backup', volume.backup), scheduleFacts('scheduled snapshot', volume.snapshot))),
    snapshotsCard(details, nowMs)];
}

function guestView(guest, io, details, nowMs) {
  const sizes = guest.disks.map(disk => used(disk, details));
  return [
    summary('Guest', guest, guest.state, {
      'Host': guest.host,
      'Migrates to': guest.destination,
      'Paused by': guest.pauseReason,
      'Size': bytes(guest.sizeBytes),
      'Used': sizes.includes(null) ? '–' : bytes(sizes.reduce((one, other) => one + other, 0)),
      'Restarts elsewhere after': interval(guest.restartAfterSeconds),
      'Last restart': guest.restartCause,
    }),
    io(guest.io),
    card('Volumes', diskTable(guest.disks, {'Used': disk => usage(used(disk, details), disk.sizeBytes)})),
    html('div', 'halves', snapshotsCard(details, nowMs),
      card('Protection', scheduleFacts('backup', guest.backup), scheduleFacts('scheduled snapshot', guest.snapshot)))];
}

/**
 * `item` is undefined if the cluster has no such volume or guest. `io` returns the card with the charts for its present
 * rates. `details` is the content of details.json, or has only `error`; it is undefined until it has been loaded.
 */
export function detailsView(kind, name, item, io, details, nowMs) {
  return html('div', 'details',
    html('nav', {}, link({volume: null, guest: null}, '', '‹ Cluster')),
    item ? (kind === 'volume' ? volumeView : guestView)(item, io, details, nowMs)
      : notice('warn', 'Not found', `The cluster has no ${kind} named ${name}.`));
}
