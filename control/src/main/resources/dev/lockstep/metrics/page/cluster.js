// The sections for a cluster: its hosts, rebuilds, guests and volumes.
import {badge, bytes, card, count, duration, html, notice, progress} from './ui.js';

const TONES = {
  ok: ['online', 'healthy', 'in-sync', 'running'],
  busy: ['paused', 'resuming', 'creating', 'rebuilding', 'syncing', 'fencing', 'starting', 'stopping', 'migrating'],
  bad: ['offline', 'unavailable', 'failed', 'lost'],
  idle: ['stopped'],
};

/** A large cluster shows the volumes that need work, and as many others as fit this number. */
const VOLUMES_SHOWN = 200;

const tone = label => Object.keys(TONES).find(each => TONES[each].includes(label)) ?? 'warn';
const state = label => badge(tone(label), label);

/** `columns` maps each title to a function that returns the cell of an item. */
function table(items, columns) {
  return html('div', 'scroll', html('table', 'list',
    html('tr', {}, Object.keys(columns).map(title => html('th', {}, title))),
    items.map(item => html('tr', {}, Object.values(columns).map(cell => html('td', {}, cell(item) ?? '–'))))));
}

export const clusterNotices = cluster => cluster.attention.map(message => notice('warn', 'Needs attention', message));

function hostsCard({hosts, host: self}) {
  return card('Hosts', table(hosts, {
    'Host': host => [html('b', {}, host.name), host.name === self && html('span', 'muted', ' (this host)')],
    'State': host => [state(host.online ? 'online' : 'offline'), host.mode !== 'active' && [' ', state(host.mode)]],
    'Zone': host => host.zone || null,
    'Capacity': host => host.capacityBytes ? bytes(host.capacityBytes) : null,
    'Free': host => host.online ? bytes(host.freeBytes) : null,
    'Provisioned': host => bytes(host.provisionedBytes),
    'Replicas': host => count(host.replicas),
    'Primaries': host => count(host.primaries),
    'Version': host => host.format ? `${host.version ?? 'older'} (format ${host.format})` : null,
  }));
}

function rebuildsCard({volumes}) {
  const bars = volumes.flatMap(volume => volume.members.filter(replica => replica.totalBytes > 0).map(replica =>
    progress([html('b', {}, volume.name), html('span', 'muted', `to ${replica.host}`)], replica.copiedBytes, replica.totalBytes)));
  return bars.length > 0 && card('Rebuilds', bars);
}

function guestsCard({guests = []}) {
  return guests.length > 0 && card('Guests', table(guests, {
    'Guest': guest => html('b', {}, guest.name),
    'State': guest => state(guest.state),
    'Host': guest => guest.host || null,
  }));
}

function scrubCell({scrub}) {
  return [
    scrub.ageSeconds == null ? 'never' : `${duration(scrub.ageSeconds)} ago`,
    scrub.repairedBytes > 0 && [' ', badge('warn', `repaired ${bytes(scrub.repairedBytes)}`)],
    scrub.differingBytes > 0 && [' ', badge('bad', `differs in ${bytes(scrub.differingBytes)}`)],
  ];
}

function volumesCard({volumes}) {
  const shown = volumes.toSorted((one, other) => one.settled - other.settled).slice(0, VOLUMES_SHOWN);
  const replica = each => [badge(tone(each.state), each.host + (each.state === 'in-sync' ? '' : `: ${each.state}`) + (each.leaving ? ', leaving' : '')), ' '];
  return card(['Volumes', shown.length < volumes.length && html('span', 'end label', `${shown.length} of ${count(volumes.length)}`)],
    !volumes.length ? html('p', 'muted', 'There are no volumes.') : table(shown, {
      'Volume': volume => html('b', {}, volume.name),
      'Health': volume => state(volume.health),
      'Size': volume => bytes(volume.sizeBytes),
      'In sync': volume => `${volume.inSync} of ${volume.replicas}`,
      'Primary': volume => volume.primary,
      'Clients': volume => count(volume.clients),
      'Guest': volume => volume.guest,
      'Last scrub': scrubCell,
      'Replicas': volume => volume.members.map(replica),
    }));
}

export const clusterCards = cluster => [hostsCard, rebuildsCard, guestsCard, volumesCard].map(section => section(cluster));
