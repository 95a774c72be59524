// The lists of a cluster's volumes and guests, with search, sorting and pages.
import {iops, millis, sum, throughput} from './charts.js';
import {effectKey, link, nameLink, route, state, tone} from './route.js';
import {ago, badge, bytes, count, html, show, table} from './ui.js';

const PAGE_ROWS = 25;
const RANKS = ['bad', 'warn', 'busy', 'ok', 'idle'];
const NAMES = new Intl.Collator('en', {numeric: true});

const total = (io, key) => io[`read${key}`] + io[`write${key}`];
const meanLatency = io => total(io, 'Iops') && (io.readLatencyMs * io.readIops + io.writeLatencyMs * io.writeIops) / total(io, 'Iops');

/** Higher is worse. */
const badness = (label, {warnings}) => -2 * RANKS.indexOf(tone(label)) + (warnings.length > 0);

/** A column has a cell, and a key by which it is sorted: text in ascending, and numbers in descending order. */
const rate = (value, format) => ({
  key: ({io}) => io ? value(io) : -1,
  cell: ({io}) => !io ? 'unknown' : value(io) ? format(value(io)) : null,
});

const RATES = {
  'IOPS#': rate(io => total(io, 'Iops'), iops),
  'Throughput#': rate(io => total(io, 'BytesPerSecond'), throughput),
  'Latency#': rate(meanLatency, millis),
};

const BACKUP = {
  key: ({backup}) => backup ? backup.successAgeSeconds ?? Number.MAX_VALUE : -1,
  cell: ({backup}) => backup && backupAge(backup),
};

export function backupAge({successAgeSeconds, failures, overdue}) {
  return [successAgeSeconds == null ? 'never' : ago(successAgeSeconds),
    (overdue || failures > 0) && [' ', badge('warn', overdue ? 'overdue' : 'failed')]];
}

export function scrubAge({scrub}) {
  return [
    scrub.ageSeconds == null ? html('span', 'muted', 'never') : ago(scrub.ageSeconds),
    scrub.repairedBytes > 0 && [' ', badge('warn', `repaired ${bytes(scrub.repairedBytes)}`)],
    scrub.differingBytes > 0 && [' ', badge('bad', `differs in ${bytes(scrub.differingBytes)}`)],
  ];
}

/** The primary comes first, in bold. Only a replica that is not in sync has a colour. */
function replicas({members, primary}) {
  return members.toSorted((one, other) => (other.host === primary) - (one.host === primary)).map(({host, state, leaving}) => [
    state !== 'in-sync' || leaving ? badge(tone(state), `${host}: ${state}${leaving ? ', leaving' : ''}`)
      : html(host === primary ? 'b' : 'span', host === primary ? {title: 'primary'} : 'muted', host), ' ']);
}

export const replicaRole = (volume, {host, leaving}) => (host === volume.primary ? 'primary' : 'secondary') + (leaving ? ', leaving' : '');

export const replicaState = replica =>
  [state(replica.state), replica.totalBytes > 0 && ` ${replica.state === 'in-sync' ? 'moving ' : ''}${Math.floor(100 * replica.copiedBytes / replica.totalBytes)} %`];

const mark = (colour, sign, notes) => notes.length > 0 && [' ', html('span', {class: `badge ${colour}`, title: notes.join('\n')}, sign)];

const noted = ({warnings, notices}, label) => [['ok', 'idle'].includes(tone(label)) && mark('warn', '!', warnings), mark('busy', 'i', notices)];

const clients = ({clients, clientHosts: hosts}) => !clients ? null
  : [count(clients), html('span', 'muted', ` on ${hosts.length === 1 ? hosts[0].host : `${hosts.length} hosts`}`)];

const USED = {key: ({usedBytes}) => usedBytes ?? -1, cell: ({usedBytes}) => usedBytes == null ? null : bytes(usedBytes)};

const VOLUME_COLUMNS = {
  'Volume': {key: volume => volume.name, cell: volume => nameLink('volume', volume.name)},
  'Health': {key: volume => badness(volume.health, volume), cell: volume => [state(volume.health), noted(volume, volume.health)]},
  'Replicas': {key: volume => volume.primary ?? '', cell: replicas},
  'Guest': {key: volume => volume.guest ?? '', cell: volume => nameLink('guest', volume.guest)},
  'Size#': {key: volume => volume.sizeBytes, cell: volume => bytes(volume.sizeBytes)},
  'Used#': USED,
  'Clients': {key: volume => volume.clients, cell: clients},
  ...RATES,
  'Last scrub': {key: volume => volume.scrub.ageSeconds ?? Number.MAX_VALUE, cell: scrubAge},
  'Last backup': BACKUP,
};

const GUEST_COLUMNS = {
  'Guest': {key: guest => guest.name, cell: guest => nameLink('guest', guest.name)},
  'State': {key: guest => badness(guest.state, guest), cell: guest => [state(guest.state), noted(guest, guest.state)]},
  'Host': {key: guest => guest.host, cell: guest => [nameLink('host', guest.host), guest.destination && ` → ${guest.destination}`]},
  'Volumes#': {key: guest => guest.disks.length, cell: guest => count(guest.disks.length)},
  'Size#': {key: guest => guest.sizeBytes, cell: guest => bytes(guest.sizeBytes)},
  'Used#': USED,
  ...RATES,
  'Last backup': BACKUP,
};

const LISTS = {
  volumes: {
    columns: VOLUME_COLUMNS, worst: 'Health',
    words: volume => [volume.name, volume.health, volume.guest, [...volume.members, ...volume.clientHosts ?? []].map(each => each.host)],
  },
  guests: {columns: GUEST_COLUMNS, worst: 'State', words: guest => [guest.name, guest.state, guest.host, guest.volumes]},
};

/**
 * Returns the hosts, and the volumes and guests with their schedules, warnings, notices and used space. A volume uses the
 * space of its largest replica, and a guest has the sums of its volumes. `usage` has the bytes by volume and host.
 */
export function join({hosts, volumes, guests = [], schedules = [], attention}, usage = {}) {
  const urgent = new Set(attention);
  const notesOf = (kind, {name, notes = []}) =>
    ({warnings: [], notices: [], ...Object.groupBy(notes, note => urgent.has(`${kind} ${name}: ${note}`) ? 'warnings' : 'notices')});
  const space = ({name}) => {
    const byHost = new Map(Object.entries(usage[name] ?? {}));
    return {usage: byHost, usedBytes: byHost.size ? Math.max(...byHost.values()) : null};
  };
  const runs = new Map(schedules.flatMap(({schedule, runs}) =>
    runs.map(each => [[schedule.kind, each.subject.type, each.subject.name].join('/'), {...each, schedule}])));
  const newest = (...found) => found.filter(Boolean)
    .toSorted((one, other) => (one.successAgeSeconds ?? Number.MAX_VALUE) - (other.successAgeSeconds ?? Number.MAX_VALUE))[0];
  const scheduled = (volume, guest) => Object.fromEntries(['backup', 'snapshot'].map(kind =>
    [kind, newest(runs.get(`${kind}/volume/${volume}`), runs.get(`${kind}/guest/${guest}`))]));
  const byName = new Map(volumes.map(volume =>
    [volume.name, {...volume, ...notesOf('volume', volume), ...space(volume), ...scheduled(volume.name, volume.guest ?? '')}]));
  return {
    hosts,
    volumes: [...byName.values()],
    guests: guests.map(guest => {
      const disks = guest.volumes.map(name => byName.get(name)).filter(Boolean);
      return {
        ...guest, ...notesOf('guest', guest), ...scheduled('', guest.name), disks,
        sizeBytes: disks.reduce((before, disk) => before + disk.sizeBytes, 0),
        usedBytes: disks.some(disk => disk.usedBytes == null) ? null : disks.reduce((before, disk) => before + disk.usedBytes, 0),
        io: disks.every(disk => disk.io) ? sum(disks.map(disk => disk.io)) : null,
      };
    }),
  };
}

const cells = (columns, ...omitted) => Object.fromEntries(Object.entries(columns)
  .filter(([title]) => !omitted.includes(title)).map(([title, {cell}]) => [title, cell]));

/** The volumes of one guest. */
export const diskTable = disks => table(disks, cells(VOLUME_COLUMNS, 'Guest', 'Last backup'));

/** The guests of one host. */
export const guestTable = guests => table(guests, cells(GUEST_COLUMNS));

/** `order` is the title of a column; a minus sign before it reverses the order. */
function sorted(items, columns, order) {
  const title = order.replace(/^-/, '');
  const key = (columns[title] ?? columns[`${title}#`])?.key ?? (() => 0);
  const compare = (one, other) => typeof one === 'string' ? NAMES.compare(one, other) : other - one;
  return items.map(item => [key(item), item])
    .sort(([one, first], [other, second]) => (title === order ? 1 : -1) * compare(one, other) || NAMES.compare(first.name, second.name))
    .map(([, item]) => item);
}

function pages(page, shown, found) {
  const last = Math.ceil(found / PAGE_ROWS);
  const step = (to, text) => to >= 1 && to <= last ? link({page: to}, '', text) : html('span', 'muted', text);
  const before = (page - 1) * PAGE_ROWS;
  return last > 1 && html('div', 'row pages',
    html('span', 'end muted', `${count(before + 1)}–${count(before + shown)} of ${count(found)}`),
    step(page - 1, '‹ Previous'), step(page + 1, 'Next ›'));
}

/** `items` is the result of `join`. */
export function showList(items, problems) {
  const {tab: wanted, search = '', effect: chosen, sort, page: number} = route();
  const tab = wanted === 'guests' ? wanted : 'volumes';
  const {columns, worst} = LISTS[tab];
  const effect = problems.flatMap(problem => problem.effects.filter(each => effectKey(problem, each) === chosen))[0];
  const terms = search.toLowerCase().split(/\s+/).filter(Boolean);
  const matching = kind => {
    const affected = effect && new Set(effect[kind]);
    return items[kind].filter(item => {
      const text = LISTS[kind].words(item).flat().join(' ').toLowerCase();
      return terms.every(term => text.includes(term)) && (!affected || affected.has(item.name));
    });
  };
  const found = {volumes: matching('volumes'), guests: matching('guests')};
  const order = sort ?? worst;
  const page = Math.max(1, Math.min(parseInt(number) || 1, Math.ceil(found[tab].length / PAGE_ROWS)));
  const shown = sorted(found[tab], columns, order).slice((page - 1) * PAGE_ROWS, page * PAGE_ROWS);
  const header = title => {
    const isText = shown.length > 0 && typeof (columns[title] ?? columns[`${title}#`]).key(shown[0]) === 'string';
    const isSorted = [title, `-${title}`].includes(order);
    return link({sort: order === title ? `-${title}` : title, page: null}, isSorted ? 'sorted' : '',
      title, isSorted && ((order === title) === isText ? ' ▴' : ' ▾'));
  };
  show('tabs',
    Object.entries({volumes: 'Volumes', guests: 'Guests'}).filter(([kind]) => kind === 'volumes' || items.guests.length > 0).map(([kind, title]) =>
      link({tab: kind, sort: null, page: null}, kind === tab ? 'choice chosen' : 'choice', title, ' ', html('span', 'label',
        found[kind].length < items[kind].length && `${count(found[kind].length)} of `, count(items[kind].length)))),
    effect && link({effect: null, page: null}, 'badge busy', effect.summary, ' ×'));
  show('rows', shown.length ? table(shown, cells(columns, tab === 'volumes' && !items.guests.length && 'Guest'), header)
    : html('p', 'muted pages', items[tab].length ? `No ${tab} match.` : `There are no ${tab}.`),
  pages(page, shown.length, found[tab].length));
}
