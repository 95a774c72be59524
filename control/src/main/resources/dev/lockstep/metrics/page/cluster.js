// The page of a cluster: its totals, problems, I/O, hosts and events, or the view of one host, volume or guest.
import {ioCharts, sum} from './charts.js';
import {detailsView} from './details.js';
import {eventsCard} from './events.js';
import {hostsCard, poolMeter} from './hosts.js';
import {join, showList} from './lists.js';
import {problemsCard} from './problems.js';
import {KINDS, href, link, listLink, nameLink, route, tone} from './route.js';
import {bytes, card, count, get, html, meter, progress, show} from './ui.js';

const SPANS = {300: '5 min', 3600: '1 h', 86400: '24 h'};
const REBUILDS_SHOWN = 4;

/** How long a reply is used, for the files that take more work than the status. */
const LIFETIMES_MS = {events: 3000, usage: 10000};

const search = document.getElementById('search');

/** The last status, and the result of `join` for it. */
let status, items;

/** The replies for the present view, and the requests that are under way, by URL. */
const replies = new Map(), loading = new Set();

const total = (list, value) => list.reduce((before, each) => before + value(each), 0);

/** Returns the tone and the word for the state of the whole cluster. */
export function clusterHealth({problems}) {
  const has = severity => problems.some(problem => problem.severity === severity);
  return has('critical') ? ['bad', 'Critical'] : has('warning') ? ['warn', 'Needs attention'] : ['ok', 'Healthy'];
}

const tile = (title, value, rest, bar, ...notes) => html('section', {},
  html('div', 'label', title), html('div', {}, html('b', {}, value), ' ', html('span', 'muted', rest)), bar, html('div', 'label', notes));

/** Counts the labels. `filter` returns the parameters of the list that has the items with a label. */
function stateTile(title, labels, good, filter) {
  const groups = [...Map.groupBy(labels, label => label)].toSorted(([one], [other]) => (other === good) - (one === good) || one.localeCompare(other));
  const others = groups.filter(([label]) => label !== good).map(([label, those], index) => {
    const text = `${count(those.length)} ${label}`;
    return [index > 0 && ', ', filter ? listLink(filter(label), text) : text];
  });
  return tile(title, count(labels.filter(label => label === good).length), `of ${count(labels.length)} ${good}`,
    meter(...groups.map(([label, those]) => [tone(label), those.length / labels.length])),
    others.length ? others : labels.length ? `all ${good}` : 'none');
}

function spaceTile({hosts}) {
  const size = total(hosts, host => host.poolBytes), free = total(hosts, host => host.freeBytes);
  return tile('Pools', bytes(free), 'free', poolMeter(free, size),
    `of ${bytes(size)}; ${bytes(total(hosts, host => host.provisionedBytes))} provisioned`);
}

/** The list of members is empty if none of them reports it. */
function etcdTile({etcd: {members, writable, spareMembers, alarms}}) {
  if (!writable) {
    const [word, cause] = alarms.length ? ['Read-only', `alarm ${alarms.join(', ')}`]
      : ['Unavailable', members.length ? 'no majority' : 'no member responds'];
    return tile('etcd', html('span', 'bad', word), '', meter(['bad', 1]), cause);
  }
  if (!members.length) return tile('etcd', 'Available', '', meter(['ok', 1]), 'its members are unknown');
  const online = members.filter(member => member.online).length;
  return tile('etcd', count(online), `of ${count(members.length)} online`,
    meter(['ok', online / members.length], ['bad', 1 - online / members.length]),
    spareMembers > 0 ? `can lose ${spareMembers} more` : 'cannot lose a member');
}

function totals(cluster) {
  // A catalog that has been read lists at least the host that answers.
  if (!cluster.hosts.length) {
    return html('div', 'totals', tile('Hosts and volumes', 'Unknown', '', meter(), 'this host has no catalog yet'), cluster.etcd && etcdTile(cluster));
  }
  return html('div', 'totals',
    stateTile('Hosts', cluster.hosts.map(host => host.online ? 'online' : 'offline'), 'online'),
    stateTile('Volumes', items.volumes.map(volume => volume.health), 'healthy', label => ({search: label})),
    items.guests.length > 0 && stateTile('Guests', items.guests.map(guest => guest.state), 'running', label => ({tab: 'guests', search: label})),
    spaceTile(cluster),
    cluster.etcd && etcdTile(cluster));
}

function ioCard(history, present) {
  const {span = '300'} = route();
  const {points = [], stepSeconds, missingHosts = [], error} = history ?? {};
  const remark = error ?? (missingHosts.length > 0 && `without the clients on ${missingHosts.join(', ')}`);
  return card(['I/O', remark && html('span', 'label', remark), html('span', 'end label', Object.entries(SPANS).map(([seconds, title]) =>
    link({span: seconds}, seconds === span ? 'choice chosen' : 'choice', title)))],
  ioCharts(points, present, index => status.timeMs - (points.length - 1 - index) * stepSeconds * 1000));
}

/** Shows a few copies one by one, and more as their sum. */
function rebuildsCard({volumes}) {
  const copies = volumes.flatMap(volume => volume.members.filter(replica => replica.totalBytes > 0).map(replica => ({...replica, volume})));
  const isMove = copy => copy.state === 'in-sync';
  return copies.length > 0 && card(copies.some(isMove) ? 'Rebuilds and moves' : 'Rebuilds', copies.length > REBUILDS_SHOWN
    ? progress(html('b', {}, `${count(copies.length)} replicas`), total(copies, copy => copy.copiedBytes), total(copies, copy => copy.totalBytes))
    : copies.map(copy => progress([nameLink('volume', copy.volume.name), html('span', 'muted', `to ${isMove(copy) ? 'another drive of ' : ''}${copy.host}`)], copy.copiedBytes, copy.totalBytes)));
}

/** Returns the host, volume or guest that the URL names, and the files that its view or the overview needs. */
function view() {
  const {span = '300', ...names} = route();
  const kind = KINDS.find(each => names[each]), name = kind && names[kind];
  const item = kind && status.cluster[`${kind}s`].find(each => each.name === name);
  if (kind && !item) return {kind, name, files: {}};
  const url = (file, ...parameters) => `${file}.json?${new URLSearchParams(parameters)}`;
  const own = kind ? [[kind, name]] : [];
  const sources = kind !== 'guest' ? own
    : status.cluster.volumes.filter(volume => item.volumes.includes(volume.name)).map(volume => ['volume', volume.name]);
  return {kind, name, files: {
    events: url('events', ...own),
    ...(!kind || sources.length > 0) && {history: url('history', ...sources, ['span', span])},
    ...!kind || kind === 'host' ? {usage: url('usage')} : {details: url('details', ...sources, ...kind === 'guest' ? own : [])},
  }};
}

function render() {
  const {cluster, timeMs: nowMs} = status;
  const {kind, name, files} = view();
  const details = replies.get(files.details);
  items = join(cluster, (details ?? replies.get(files.usage))?.usage);
  const io = present => ioCard(replies.get(files.history), present);
  document.getElementById('list').hidden = Boolean(name) || !cluster.hosts.length;
  show('history', files.events && eventsCard(replies.get(files.events)));
  if (name) return show('cluster', detailsView(kind, name, {cluster, items, io, details, nowMs}));
  // Each section keeps its place, so that a new problem does not replace the others' elements.
  show('cluster', [
    totals(cluster),
    problemsCard(cluster.problems, cluster.hosts, nowMs),
    io(sum(cluster.volumes.map(volume => volume.io))),
    rebuildsCard(cluster),
    cluster.hosts.length > 0 && hostsCard(cluster)].map(section => section || html('div', {hidden: ''})));
  showList(items, cluster.problems);
}

/** Requests the files of the present view that are missing or `isStale`, and shows each when it arrives. */
function load(isStale) {
  const {files} = view();
  [...replies.keys()].filter(url => !Object.values(files).includes(url)).forEach(url => replies.delete(url));
  for (const [file, url] of Object.entries(files)) {
    if (loading.has(url) || (replies.has(url) && !isStale(replies.get(url)))) continue;
    loading.add(url);
    get(url).catch(error => ({error: error.message.trim()})).then(reply => {
      loading.delete(url);
      replies.set(url, {...reply, expiryMs: performance.now() + (LIFETIMES_MS[file] ?? 0)});
      render();
    });
  }
}

export function showCluster(latest) {
  status = latest;
  load(reply => reply.expiryMs <= performance.now());
  render();
}

search.value = route().search ?? '';

search.addEventListener('input', () => {
  history.replaceState(null, '', href({search: search.value, page: null}));
  render();
});

window.addEventListener('hashchange', ({oldURL}) => {
  if (!status) return;
  const before = new URLSearchParams(new URL(oldURL).hash.slice(1));
  const changed = (...names) => names.some(name => (before.get(name) ?? undefined) !== route()[name]);
  search.value = route().search ?? '';
  load(() => false);
  render();
  if (changed(...KINDS) && view().name) window.scrollTo(0, 0);
  else if (changed('search', 'effect')) document.getElementById('list').scrollIntoView();
});
