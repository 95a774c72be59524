// The page of a cluster: its totals, problems, I/O and hosts, or the view of one volume or guest.
import {ioCharts, sum} from './charts.js';
import {detailsView} from './details.js';
import {join, showList} from './lists.js';
import {effectKey, href, link, listLink, nameLink, route, state, tone} from './route.js';
import {badge, bytes, card, count, get, html, meter, progress, prose, show, table} from './ui.js';

const SPANS = {300: '5 min', 3600: '1 h', 86400: '24 h'};
const SEVERITIES = {critical: 'bad', warning: 'warn', notice: 'busy'};
const REBUILDS_SHOWN = 4;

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

const fullness = share => share > 0.95 ? 'bad' : share > 0.9 ? 'warn' : 'busy';

function spaceTile({hosts}) {
  const size = total(hosts, host => host.poolBytes), free = total(hosts, host => host.freeBytes);
  return tile('Pools', bytes(free), `free of ${bytes(size)}`, meter([fullness(1 - free / size), 1 - free / size]),
    `${bytes(total(hosts, host => host.provisionedBytes))} provisioned`);
}

function etcdTile({etcd: {members, writable, spareMembers}}) {
  const online = members.filter(member => member.online).length;
  const [colour, text] = !writable ? ['bad', 'accepts no changes']
    : ['ok', spareMembers > 0 ? `can lose ${spareMembers} more` : 'cannot lose a member'];
  return tile('etcd', count(online), `of ${count(members.length)} online`,
    meter([colour, online / members.length], ['bad', 1 - online / members.length]), text);
}

function totals(cluster) {
  return html('div', 'totals',
    stateTile('Hosts', cluster.hosts.map(host => host.online ? 'online' : 'offline'), 'online'),
    stateTile('Volumes', items.volumes.map(volume => volume.health), 'healthy', label => ({search: label})),
    items.guests.length > 0 && stateTile('Guests', items.guests.map(guest => guest.state), 'running', label => ({tab: 'guests', search: label})),
    spaceTile(cluster),
    cluster.etcd && etcdTile(cluster));
}

function problemRow(problem) {
  const capital = text => text[0].toUpperCase() + text.slice(1);
  const effectLink = effect => {
    const [kind, names] = effect.guests.length ? ['guest', effect.guests] : ['volume', effect.volumes];
    return names.length === 1 ? link({[kind]: names[0]}, '', capital(effect.summary))
      : listLink({tab: `${kind}s`, effect: effectKey(problem, effect)}, capital(effect.summary));
  };
  const own = problem.effects.find(effect => effect.summary === problem.message);
  return html('div', 'problem',
    badge(SEVERITIES[problem.severity], problem.severity),
    html('p', 'cause', own ? effectLink(own) : prose(problem.message.startsWith('etcd') ? problem.message : capital(problem.message))),
    problem.effects.map(effect => {
      const [first = '', ...rest] = effect.details;
      return [html('p', 'muted', effect !== own && [effectLink(effect), first && ': '], prose(first)),
        rest.map(detail => html('p', 'muted', prose(detail)))];
    }));
}

function ioCard(history, present) {
  const {span = '300'} = route();
  const {points = [], stepSeconds, missingHosts = [], error} = history ?? {};
  const remark = error ?? (missingHosts.length > 0 && `without the clients on ${missingHosts.join(', ')}`);
  return card(['I/O', remark && html('span', 'label', remark), html('span', 'end label', Object.entries(SPANS).map(([seconds, title]) =>
    link({span: seconds}, seconds === span ? 'choice chosen' : 'choice', title)))],
  ioCharts(points, present, index => status.timeMs - (points.length - 1 - index) * stepSeconds * 1000));
}

function hostsCard({hosts, host: self, etcd}) {
  const pool = ({poolBytes, freeBytes}) => poolBytes
    ? [meter([fullness(1 - freeBytes / poolBytes), 1 - freeBytes / poolBytes]), `${bytes(freeBytes)} free of ${bytes(poolBytes)}`] : null;
  const limit = host => host.capacityBytes && host.capacityBytes !== host.poolBytes ? ` of ${bytes(host.capacityBytes)}` : '';
  const isMixed = hosts.some(host => host.format !== hosts[0].format);
  return html('div', 'bounded', card('Hosts', table(hosts.toSorted((one, other) => one.online - other.online), {
    'Host': host => [listLink({search: host.name}, html('b', {}, host.name)), host.name === self && html('span', 'muted', ' (this host)')],
    'State': host => [state(host.online ? 'online' : 'offline'), host.mode !== 'active' && [' ', state(host.mode)]],
    'Zone': host => host.zone || null,
    'Pool': pool,
    'Provisioned#': host => bytes(host.provisionedBytes) + limit(host),
    'Replicas#': host => count(host.replicas),
    'Primaries#': host => count(host.primaries),
    'Version': host => host.format ? [host.version ?? 'older', isMixed && ` (format ${host.format})`] : null,
  }), etcd && html('p', 'label pages', `etcd: ${etcd.summary}`)));
}

/** Shows a few copies one by one, and more as their sum. */
function rebuildsCard({volumes}) {
  const copies = volumes.flatMap(volume => volume.members.filter(replica => replica.totalBytes > 0).map(replica => ({...replica, volume})));
  return copies.length > 0 && card('Rebuilds', copies.length > REBUILDS_SHOWN
    ? progress(html('b', {}, `${count(copies.length)} replicas`), total(copies, copy => copy.copiedBytes), total(copies, copy => copy.totalBytes))
    : copies.map(copy => progress([nameLink('volume', copy.volume.name), html('span', 'muted', `to ${copy.host}`)], copy.copiedBytes, copy.totalBytes)));
}

/** Returns the volume or guest that the URL names, and the files that its view or the overview needs. */
function view() {
  const {volume, guest, span = '300'} = route();
  const [kind, name] = volume ? ['volume', volume] : ['guest', guest];
  const item = items[`${kind}s`].find(each => each.name === name);
  const volumes = (item?.disks ?? (item ? [item] : [])).map(each => ['volume', each.name]);
  const url = (file, ...more) => `${file}?${new URLSearchParams([...volumes, ...more])}`;
  return {
    kind, name, item,
    history: (!name || volumes.length > 0) && url('history.json', ['span', span]),
    details: item && url('details.json', ...kind === 'guest' ? [['guest', name]] : []),
  };
}

function render() {
  const {cluster} = status;
  const {kind, name, item, history, details} = view();
  const io = present => ioCard(replies.get(history), present);
  document.getElementById('list').hidden = Boolean(name);
  if (name) return show('cluster', detailsView(kind, name, item, io, replies.get(details), status.timeMs));
  // Each section keeps its place, so that a new problem does not replace the others' elements.
  show('cluster', [
    totals(cluster),
    cluster.problems.length > 0 && card('Problems', cluster.problems.map(problemRow)),
    io(sum(cluster.volumes.map(volume => volume.io))),
    rebuildsCard(cluster),
    hostsCard(cluster)].map(section => section || html('div', {hidden: ''})));
  showList(items, cluster.problems);
}

/** Requests the files of the present view, and shows each when it arrives. */
function load(isWanted) {
  const {history, details} = view();
  const urls = [history, details].filter(Boolean);
  [...replies.keys()].filter(url => !urls.includes(url)).forEach(url => replies.delete(url));
  for (const url of urls.filter(each => !loading.has(each) && isWanted(each))) {
    loading.add(url);
    get(url).catch(error => ({error: error.message.trim()})).then(reply => {
      loading.delete(url);
      replies.set(url, reply);
      render();
    });
  }
}

export function showCluster(latest) {
  status = latest;
  items = join(status.cluster);
  load(() => true);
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
  load(url => !replies.has(url));
  render();
  if (changed('volume', 'guest') && view().name) window.scrollTo(0, 0);
  else if (changed('search', 'effect')) document.getElementById('list').scrollIntoView();
});
