// Polls status.json and shows the sections that apply to this kind of server.
import {HISTORY, ioCard, jobsCard} from './activity.js';
import {clusterHealth, showCluster} from './cluster.js';
import {graphCard} from './graph.js';
import {advice, agentCard, hubCard, isRedundant, pairCard} from './replication.js';
import {badge, card, clock, get, html, notice, show} from './ui.js';

const INTERVAL_MS = 1000, CLUSTER_INTERVAL_MS = 2000, HIDDEN_INTERVAL_MS = 30000;

let samples = [];
let drivers = new Map();

/** The timer of the next update; null during an update. */
let timer = null;

/** Returns the title and the details of an event. */
function describe({event, data = {}}) {
  if (event.endsWith('_STATE_CHANGED')) return [`${data.member ?? data.what ?? data.machine}: ${data.from} → ${data.to}`, data.cause];
  return [event, Object.entries(data)
    .map(([key, value]) => `${key}: ${typeof value === 'string' ? value : JSON.stringify(value)}`).join(', ')];
}

function eventsCard(events) {
  const items = events.toReversed().map(event => {
    const [title, details] = describe(event);
    return html('li', {},
      html('time', 'muted mono', clock(event.timestamp.seconds * 1000)),
      html('div', {}, html('b', {}, title), ' ', html('span', 'muted', details)));
  });
  return card('Recent events', items.length ? html('ol', 'events', items) : html('p', 'muted', 'No events since the server started.'));
}

function render(status) {
  const subject = status.cluster ? `Cluster host ${status.cluster.host}`
    : status.pair ? `Pair ${status.pair.name}` : status.agent ? `Agent of ${status.agent.machine}` : status.machines ? 'Hub' : 'NBD server';
  const actions = advice(status);
  const [tone, health] = status.cluster ? clusterHealth(status.cluster)
    : status.failures.length ? ['bad', 'Unhealthy']
    : actions.length ? ['warn', 'Needs attention']
    : isRedundant(status) ? ['ok', 'Healthy'] : ['warn', 'Degraded'];
  document.title = `${subject}: ${health} – Lockstep`;
  show('subject', `${subject} at ${location.host}`);
  show('health', badge(tone, health));
  // The failures of a cluster host are among the cluster's problems.
  show('notices', !status.cluster && status.failures.map(failure => notice('bad', 'Failure', failure)), actions);
  show('pair', status.pair && pairCard(status.pair, status.hostName));
  if (status.cluster) showCluster(status);
  show('agent', status.agent && agentCard(status.agent));
  show('hub', status.machines && hubCard(status.machines, status.timelines));
  show('io', ioCard(samples));
  show('jobs', jobsCard(samples));
  show('graph', graphCard(status.graph, drivers));
  // The monitor of a cluster host has no events: those of a volume are on that volume's monitor.
  show('events', (!status.cluster || status.events.length > 0) && eventsCard(status.events));
}

/** The status of a cluster takes work on every host, so it is requested less often if it is slow or not visible. */
function interval(tookMs) {
  if (!samples.at(-1)?.cluster) return INTERVAL_MS;
  return Math.max(document.hidden ? HIDDEN_INTERVAL_MS : CLUSTER_INTERVAL_MS, 3 * tookMs);
}

async function refresh() {
  const beginMs = performance.now();
  timer = null;
  try {
    const status = await get('status.json');
    // Looking up drivers may touch the disks, so it is done only when the graph has changed.
    if (status.graph && JSON.stringify(status.graph) !== JSON.stringify(samples.at(-1)?.graph)) {
      get('drivers.json').then(names => drivers = new Map(Object.entries(names)), () => {});
    }
    samples = [...samples.filter(sample => !status.cluster && sample.clockMs < status.clockMs).slice(-HISTORY), status];
    render(status);
    document.querySelector('main').classList.remove('stale');
  } catch (error) {
    const since = samples.length ? ` The data below is from ${clock(samples.at(-1).timeMs)}.` : '';
    document.title = 'Unreachable – Lockstep';
    show('health', badge('bad', 'Unreachable'));
    show('notices', notice('bad', 'No status', `The server does not respond (${error.message.trim()}).${since}`));
    document.querySelector('main').classList.add('stale');
  }
  timer = setTimeout(refresh, interval(performance.now() - beginMs));
}

document.addEventListener('visibilitychange', () => {
  if (document.hidden || timer === null) return;
  clearTimeout(timer);
  refresh();
});

refresh();
