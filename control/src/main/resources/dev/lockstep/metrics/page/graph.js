// Draws the result of x-debug-query-block-graph: users at the top, each node below all of its parents.
import {card, html, svg} from './ui.js';

const WIDTH = 148, HEIGHT = 42, GAP_X = 14, GAP_Y = 32, NODES_MAX = 200;

const shorten = text => text.length > 19 ? `${text.slice(0, 9)}…${text.slice(-9)}` : text;

/** Returns the position of each node by ID, and the size of the picture. */
function layOut({nodes, edges}) {
  const parents = id => edges.filter(edge => edge.child === id).map(edge => edge.parent);
  const depths = new Map();
  const depth = id => {
    if (!depths.has(id)) depths.set(id, Math.max(-1, ...parents(id).map(depth)) + 1);
    return depths.get(id);
  };
  const rows = [];
  nodes.toReversed().forEach(node => (rows[depth(node.id)] ??= []).push(node.id));
  const step = WIDTH + GAP_X;
  const width = Math.max(...rows.map(row => row.length)) * step;
  const positions = new Map();
  rows.forEach((row, level) => {
    const below = id => parents(id).reduce((sum, parent) => sum + positions.get(parent).x, 0) / (parents(id).length || 1);
    row.sort((a, b) => below(a) - below(b));
    // Each node goes below its parents, as far as its neighbours leave room.
    let x = -step / 2;
    row.forEach((id, index) => {
      const wanted = level ? below(id) : width * (index + .5) / row.length;
      x = Math.min(Math.max(wanted, x + step), width - (row.length - index - .5) * step);
      positions.set(id, {x, y: 1 + level * (HEIGHT + GAP_Y)});
    });
  });
  return {positions, width, height: rows.length * (HEIGHT + GAP_Y) - GAP_Y + 2};
}

/** `drivers` maps node names to driver names. */
export function graphCard(graph, drivers) {
  if (!graph?.nodes.length) return null;
  if (graph.nodes.length > NODES_MAX) {
    return card('Block graph', html('p', 'muted', `${graph.nodes.length} nodes are too many to draw.`));
  }
  const {positions, width, height} = layOut(graph);
  const edges = graph.edges.map(edge => {
    const [from, to] = [positions.get(edge.parent), positions.get(edge.child)];
    const middle = to.y - GAP_Y / 2;
    return [
      svg('path', {d: `M${from.x},${from.y + HEIGHT} V${to.y - GAP_Y} C${from.x},${middle} ${to.x},${middle} ${to.x},${to.y}`}),
      edge.name !== 'root' && svg('text', {class: 'detail role', x: (from.x + to.x) / 2, y: middle + 4}, edge.name)];
  });
  const boxes = graph.nodes.map(node => {
    const {x, y} = positions.get(node.id);
    const isUser = node.type !== 'block-driver';
    // Users are named like: export 'disk'
    const [, kind, name] = isUser && node.name.match(/^(.+?) '(.*)'$/s) || [null, isUser ? 'user' : drivers.get(node.name), node.name];
    return svg('g', {class: isUser ? 'user' : 'node'},
      svg('title', {}, node.name),
      svg('rect', {x: x - WIDTH / 2, y, width: WIDTH, height: HEIGHT, rx: 8}),
      svg('text', {x, y: y + 18}, shorten(name)),
      svg('text', {class: 'detail', x, y: y + 33}, shorten(kind ?? 'node')));
  });
  // A wide graph shrinks to 60 % before it scrolls.
  const style = {width: '100%', maxWidth: `${width}px`, minWidth: `${.6 * width}px`};
  return card('Block graph', html('div', 'scroll',
    svg('svg', {class: 'graph', role: 'img', 'aria-label': 'Block graph', viewBox: `0 0 ${width} ${height}`, style},
      edges.map(edge => edge[0]), edges.map(edge => edge[1]), boxes)));
}
