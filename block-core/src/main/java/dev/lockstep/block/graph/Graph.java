package dev.lockstep.block.graph;

import dev.lockstep.block.Attempts;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import java.io.UncheckedIOException;
import java.time.Duration;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.Collection;
import java.util.Comparator;
import java.util.Deque;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.locks.ReentrantLock;
import java.util.function.Predicate;
import java.util.stream.Collectors;
import org.jspecify.annotations.Nullable;

/// The block graph: the named nodes of a process and the edges between them.
///
/// It is built bottom up. [#connect] makes an edge to a node, and [#add] gives edges to a new parent. An edge
/// without a parent is a *root*; it belongs to an export or a job, which issues requests. Nodes in use are modified
/// in a [Change].
///
/// A node stays open until [#remove], or after [#leaveToUsers] until its last edge is disconnected.
///
/// Reading the graph never blocks. A request must not change the graph, since the change would wait for that
/// request.
public final class Graph {
    /// An unlimited time-out that still fits in nanoseconds.
    private static final Duration FOREVER = Duration.ofDays(36_500);

    /// Guards every change of the fields below. Never held while waiting for a request or a file.
    private final ReentrantLock lock = new ReentrantLock();

    private final List<Node> nodes = new CopyOnWriteArrayList<>();
    private final Map<String, Node> byName = new ConcurrentHashMap<>();
    private final Edges edges = new Edges();
    private final ImageLocks claims = new ImageLocks(edges);
    private final Set<Node> leftToUsers = new HashSet<>();
    private final OpenChanges changes = new OpenChanges(lock);
    private final AtomicLong namesGiven = new AtomicLong();

    volatile SwitchRecorder recorder = (_, _) -> {};

    /// Sets the recorder of [Change#commitSwitch].
    public void setRecorder(SwitchRecorder recorder) {
        this.recorder = recorder;
    }

    /// Generates a node name that no user can choose.
    public String freshName() {
        long number = namesGiven.getAndIncrement();
        // Avoids a formatter, whose first use would add 10 ms to every command.
        return "#block" + (number < 10 ? "00" : number < 100 ? "0" : "") + number;
    }

    /// Adds a node. Its child edges must be roots made by [#connect].
    ///
    /// @throws BlockException if the name is taken
    public void add(Node node) throws BlockException {
        add(node, null);
    }

    /// Adds a node before `next` in the order of [#nodes], or last if `next` is null.
    public void add(Node node, @Nullable Node next) throws BlockException {
        lock.lock();
        try {
            Node before = node(node.name());
            if (before != null && !changes.isSucceeded(before)) {
                throw new BlockException(Kind.INVALID, "there is a node '" + node.name() + "' already");
            }
            for (Gate child : node.children().values()) {
                if (!edges.isRoot(child)) {
                    throw new IllegalArgumentException("an edge for '" + node.name() + "' is not free");
                }
            }
            if (before == null) {
                int place = next == null ? -1 : nodes.indexOf(next);
                nodes.add(place < 0 ? nodes.size() : place, node);
            } else {
                nodes.set(nodes.indexOf(before), node);
            }
            byName.put(node.name(), node);
            node.children().values().forEach(child -> edges.own(child, node));
        } finally {
            lock.unlock();
        }
    }

    /// Makes a root edge that allows other writers.
    public Gate connect(Node node, boolean readOnly) {
        try {
            return connect(node, "another user", Access.shared(readOnly));
        } catch (BlockException e) {
            throw new IllegalStateException(e.getMessage(), e);
        }
    }

    /// Makes a root edge, waiting for any change of the node to end. A shared writer is routed through the filters
    /// that must see its writes.
    ///
    /// @param user the edge's user, for messages: `export 'e0'`
    /// @throws BlockException that names both users if another user conflicts
    public Gate connect(Node node, String user, Access access) throws BlockException {
        return connect(node, user, "root", access);
    }

    /// Makes an edge for a parent that has not been added yet.
    ///
    /// @param role the node's role for that parent, such as `file`
    public Gate connect(Node node, String user, String role, Access access) throws BlockException {
        Gate edge = attach(node, user, role, access);
        try {
            if (claims.update(below(node))) {
                long _ = edge.remeasure();
            }
            return edge;
        } catch (BlockException e) {
            disconnect(edge);
            throw e;
        }
    }

    /// Makes an edge without acquiring image locks.
    Gate attach(Node node, String user, String role, Access access) throws BlockException {
        lock.lock();
        try {
            changes.awaitOthers(() -> Set.of(node), System.nanoTime() + FOREVER.toNanos());
            checkPresent(node);
            Node entry = role.equals("root") ? edges.entry(node, access) : node;
            Gate edge = new Gate(entry, access.readOnly());
            edges.add(edge, entry, user, role, access);
            return edge;
        } finally {
            lock.unlock();
        }
    }

    /// Makes the nodes' image locks follow their users from now on. A node without users holds no lock.
    public void followUsers(Collection<Node> opened) {
        claims.follow(opened);
        // A change acquires the locks when it redirects edges here, and no other process may get in between.
        if (!isChangedByCaller()) {
            claims.relax(Set.copyOf(opened));
        }
    }

    /// Whether the calling thread has an open [Change].
    public boolean isChangedByCaller() {
        lock.lock();
        try {
            return changes.isOwnedByCaller();
        } finally {
            lock.unlock();
        }
    }

    /// Drains and removes a root edge, whose user must have stopped issuing requests. A node that was left to its
    /// users closes with its last edge.
    ///
    /// @throws UncheckedIOException if closing it failed
    public void disconnect(Gate root) {
        assert RequestScope.outside() : "a request changes the graph";
        if (!edges.isRoot(root)) {
            throw new IllegalArgumentException("not a root of this graph");
        }
        root.drain();
        Set<Node> below = below(Objects.requireNonNull(target(root)));
        try {
            end(List.of(root));
        } catch (BlockException e) {
            throw new UncheckedIOException(e.getMessage(), e);
        } finally {
            claims.relax(below);
        }
    }

    /// Changes a node's name and driver after its device has changed its function.
    ///
    /// @param name the new name; ignored if another node has it
    /// @param unused the roles of child edges that the device no longer uses; they must be drained
    public void rename(Node node, String name, String driver, String... unused) {
        List<Gate> left = new ArrayList<>();
        lock.lock();
        try {
            String old = node.name();
            boolean isRenamed = byName.putIfAbsent(name, node) == null;
            node.rename(isRenamed ? name : old, driver);
            if (isRenamed) {
                byName.remove(old, node);
            }
            for (String role : unused) {
                left.add(Objects.requireNonNull(node.children().get(role)));
                node.removeChild(role);
            }
        } finally {
            lock.unlock();
        }
        left.forEach(edge -> edges.own(edge, null));
        left.forEach(this::disconnect);
    }

    /// Sets the graph changes that an edge's user allows.
    public void allow(Gate edge, Access.Changes changes) {
        edges.allow(edge, changes);
    }

    /// Makes a root an edge of a node, whose device has begun to use it. Nothing is drained.
    public void adopt(Node node, String role, Gate root) {
        lock.lock();
        try {
            node.addChild(role, root);
            edges.own(root, node);
        } finally {
            lock.unlock();
        }
    }

    /// Takes an edge from a node, whose device no longer uses it, and makes it a root. Nothing is drained.
    public void release(Node node, Gate edge) {
        lock.lock();
        try {
            node.children().forEach((role, child) -> {
                if (child.equals(edge)) {
                    node.removeChild(role);
                    edges.own(edge, null);
                }
            });
        } finally {
            lock.unlock();
        }
    }

    /// The node of this name, or null.
    public @Nullable Node node(String name) {
        return byName.get(name);
    }

    /// Whether a node is in this graph.
    public boolean contains(Node node) {
        return node.equals(node(node.name()));
    }

    /// The number of nodes.
    public int size() {
        return nodes.size();
    }

    /// The nodes, in the order in which they were added.
    public List<Node> nodes() {
        return List.copyOf(nodes);
    }

    /// The node that an edge leads to, or null if the edge is not of this graph.
    public @Nullable Node target(Gate edge) {
        return edges.target(edge);
    }

    /// The users of a node, for messages: `export 'e0'`, `node 'disk' (as its 'file')`.
    public List<String> users(Node node) {
        return edges.of(node).stream().map(EdgeInfo::title).toList();
    }

    /// Whether a root edge leads to the node or to one of its ancestors.
    public boolean isReached(Node node) {
        return edges.reaching(Set.of(node)).stream().anyMatch(use -> use.parent() == null);
    }

    /// Whether `node` is `other` or an ancestor of it.
    public boolean isAbove(Node node, Node other) {
        return below(node).contains(other);
    }

    /// Describes all current edges.
    public List<EdgeReport> edges() {
        return edges.all().stream().map(new AccessCheck(edges)::report).toList();
    }

    /// Begins a change of the given nodes and drains all root edges above them. It waits for other changes of these
    /// nodes or their ancestors; unrelated changes run concurrently.
    ///
    /// @param timeout the time-out for all waiting
    /// @throws BlockException with `TIMEOUT`, naming the node that did not drain; the graph is then unchanged. With
    ///     `GONE` if a node has left the graph, for example because another change reopened it
    public Change change(Duration timeout, Node... touched) throws BlockException {
        return change(timeout, Set.of(touched), Set.of());
    }

    /// Begins a change as [#change(Duration, Node...)] does, and also drains nodes whose data and edges
    /// stay as they are. Their users need not allow changes.
    public Change change(Duration timeout, Set<Node> touched, Set<Node> drained) throws BlockException {
        assert RequestScope.outside() : "a request changes the graph";
        new AccessCheck(edges).checkTouched(touched);
        Set<Node> all = new HashSet<>(touched);
        all.addAll(drained);
        Change change = reserve(timeout, all, use -> use.parent() == null);
        change.drain(timeout);
        return change;
    }

    /// Closes a failed device and opens it again, suspending only the edges that lead directly to it. If that
    /// fails, requests to the node fail until another call succeeds.
    public void renew(Node node, Change.Opening opening) throws BlockException {
        assert RequestScope.outside() : "a request changes the graph";
        try (Change change = reserve(FOREVER, Set.of(node), use -> use.target().equals(node))) {
            change.drain(FOREVER);
            try {
                change.renew(node, opening);
            } catch (BlockException e) {
                reinstate(node);
                throw e;
            }
        }
    }

    /// Puts a node back in the place of a successor that was rejected, unless the edges have stayed with that.
    private void reinstate(Node node) throws BlockException {
        lock.lock();
        try {
            Node rejected = node(node.name());
            if (rejected != null && !rejected.equals(node) && edges.of(rejected).isEmpty()) {
                nodes.set(nodes.indexOf(rejected), node);
                byName.put(node.name(), node);
                handOver(rejected, node);
            }
        } finally {
            lock.unlock();
        }
    }

    /// Removes an unused node, closes its device and disconnects its child edges.
    ///
    /// @throws BlockException if the node is in use, or closing failed
    public void remove(Node node) throws BlockException {
        assert RequestScope.outside() : "a request changes the graph";
        Set<Node> below = below(node);
        lock.lock();
        try {
            changes.awaitOthers(() -> Set.of(node), System.nanoTime() + FOREVER.toNanos());
            checkPresent(node);
            List<EdgeInfo> left = edges.of(node);
            if (!left.isEmpty()) {
                throw EdgeInfo.refusal(node, left);
            }
            unlist(node);
        } finally {
            lock.unlock();
        }
        try {
            ClientWrites.close(this, node);
        } finally {
            end(node.children().values());
            claims.relax(below);
        }
    }

    /// Makes a node close automatically when its last edge is disconnected.
    public void leaveToUsers(Node node) {
        lock.lock();
        try {
            checkPresent(node);
            leftToUsers.add(node);
        } finally {
            lock.unlock();
        }
    }

    /// Whether a node closes with the last edge that leads to it.
    public boolean isLeftToUsers(Node node) {
        lock.lock();
        try {
            return leftToUsers.contains(node);
        } finally {
            lock.unlock();
        }
    }

    /// Applies [#leaveToUsers] to all nodes, and closes the unused ones top down.
    ///
    /// @throws BlockException the first failure; the other nodes are still closed
    public void leaveAllToUsers() throws BlockException {
        List<Gate> last = new ArrayList<>();
        lock.lock();
        try {
            for (Node node : nodes) {
                if (leftToUsers.add(node)) {
                    last.add(attach(node, "the end", "root", Access.shared(true)));
                }
            }
        } finally {
            lock.unlock();
        }
        end(last);
    }

    /// Removes idle edges, and closes the nodes that were left to their users and now have none.
    ///
    /// @throws BlockException the first failure to close a device; the others are still closed
    void end(Collection<Gate> over) throws BlockException {
        Attempts<BlockException> attempts = new Attempts<>(BlockException.class);
        Deque<Gate> ending = new ArrayDeque<>(over);
        while (!ending.isEmpty()) {
            Node unused = forget(ending.remove());
            if (unused == null) {
                continue;
            }
            attempts.make(() -> ClientWrites.close(this, unused));
            ending.addAll(unused.children().values());
        }
        attempts.finish();
    }

    private @Nullable Node forget(Gate edge) {
        lock.lock();
        try {
            EdgeInfo use = edges.remove(edge);
            if (use == null
                    || !leftToUsers.contains(use.target())
                    || !edges.of(use.target()).isEmpty()) {
                return null;
            }
            unlist(use.target());
            return use.target();
        } finally {
            lock.unlock();
        }
    }

    private void unlist(Node node) {
        nodes.remove(node);
        byName.remove(node.name(), node);
        claims.forget(node);
        leftToUsers.remove(node);
    }

    ImageLocks claims() {
        return claims;
    }

    Edges uses() {
        return edges;
    }

    /// The node and its descendants.
    public Set<Node> below(Node node) {
        return edges.below(Set.of(node));
    }

    /// The node and its ancestors.
    public Set<Node> above(Node node) {
        return edges.above(Set.of(node));
    }

    /// Records that edges now lead to another node.
    ///
    /// @throws BlockException if users conflict; the edges are then unchanged
    void redirect(Collection<Gate> moved, Node from, Node target) throws BlockException {
        lock.lock();
        try {
            edges.redirect(moved, from, target);
        } finally {
            lock.unlock();
        }
    }

    /// Makes other changes of these edges' targets wait for `change`. While a node is being reopened
    /// it has no edges, so another change would not find it above its children.
    void noteDetached(Change change, Collection<Gate> children) {
        lock.lock();
        try {
            children.stream().map(edges::target).filter(Objects::nonNull).forEach(change.detached()::add);
        } finally {
            lock.unlock();
        }
    }

    /// Transfers the reservations, bitmaps and ownership of a node to its reopened successor.
    void handOver(Node before, Node after) throws BlockException {
        lock.lock();
        try {
            changes.reserveToo(after);
            after.succeed(before);
            claims.forget(before);
            if (leftToUsers.remove(before)) {
                leftToUsers.add(after);
            }
            edges.succeed(before, after);
        } finally {
            lock.unlock();
        }
    }

    /// Restores the order of the nodes after some were reopened.
    void arrange(List<String> names) {
        lock.lock();
        try {
            Map<String, Integer> places = new HashMap<>();
            names.forEach(name -> places.put(name, places.size()));
            nodes.sort(Comparator.comparing(node -> places.getOrDefault(node.name(), Integer.MAX_VALUE)));
        } finally {
            lock.unlock();
        }
    }

    void endChange(Change change) {
        lock.lock();
        try {
            changes.end(change);
        } finally {
            lock.unlock();
        }
    }

    /// @param holds selects the edges to quiesce, among those to the nodes and their ancestors
    private Change reserve(Duration timeout, Set<Node> touched, Predicate<EdgeInfo> holds) throws BlockException {
        long deadline = System.nanoTime() + timeout.toNanos();
        lock.lock();
        try {
            changes.awaitOthersAbove(() -> edges.above(touched), deadline);
            for (Node node : touched) {
                if (!contains(node)) {
                    throw new BlockException(
                            Kind.GONE, "node '%s' was reopened or removed meanwhile: try again".formatted(node.name()));
                }
            }
            Set<Gate> held = edges.reaching(touched).stream()
                    .filter(holds)
                    .map(EdgeInfo::gate)
                    .collect(Collectors.toCollection(HashSet::new));
            Change change = new Change(this, edges.above(touched), held, deadline);
            changes.begin(change);
            return change;
        } finally {
            lock.unlock();
        }
    }

    private void checkPresent(Node node) {
        if (!contains(node)) {
            throw new IllegalArgumentException("'%s' is not in this graph".formatted(node.name()));
        }
    }
}
