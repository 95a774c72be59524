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
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.locks.ReentrantLock;
import java.util.function.Predicate;
import org.jspecify.annotations.Nullable;

/// The named nodes of a process and the edges between them.
///
/// It is built from the bottom up: [#connect] makes an edge to a node, and [#add] gives edges to a
/// new node above. An edge that no node was given is a *root*: it belongs to an export or a job,
/// and is where requests come from. What runs is changed in a [Change].
///
/// A node belongs to whoever added it, until [#remove]; or to its users, if it was left to them
/// ([#leaveToUsers]): then it closes with the last edge that leads to it.
///
/// Looking at the graph never waits. No request may change it, since it would wait for itself.
public final class Graph implements DrainBridge {
    /// More than anybody waits for a disk, and little enough to count in nanoseconds.
    private static final Duration FOREVER = Duration.ofDays(36_500);

    /// Guards: every change of the fields below. Never held while a request or a file is waited
    /// for.
    private final ReentrantLock lock = new ReentrantLock();

    private final List<Node> nodes = new CopyOnWriteArrayList<>();
    private final Edges edges = new Edges();
    private final Claims claims = new Claims(edges);
    private final Set<Node> leftToUsers = new HashSet<>();
    private final ChangesUnderWay changes = new ChangesUnderWay(lock);
    private final AtomicLong namesGiven = new AtomicLong();

    /// A name for a node that nobody named. People cannot choose one like it.
    public String freshName() {
        long number = namesGiven.getAndIncrement();
        // Every command does this, and a formatter's first use would take it 10 ms.
        return "#block" + (number < 10 ? "00" : number < 100 ? "0" : "") + number;
    }

    /// Adds a node. Its edges were made by [#connect], and are nobody's yet.
    ///
    /// @throws BlockException if the name is taken
    public void add(Node node) throws BlockException {
        add(node, null);
    }

    /// The same, with a place in [#nodes] before another one; null for the last.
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
            node.children().values().forEach(child -> edges.own(child, node));
        } finally {
            lock.unlock();
        }
    }

    /// Makes an edge to a node, for whom it does not matter who else writes to it. Until a node is
    /// added with it, it is a root.
    public Gate connect(Node node, boolean readOnly) {
        try {
            return connect(node, "another user", Access.shared(readOnly));
        } catch (BlockException e) {
            throw new IllegalStateException(e.getMessage(), e);
        }
    }

    /// Makes an edge to a node. Until a node is added with it, it is a root. A change that goes on
    /// there is waited for. Who writes and minds nobody is led through the filters of the node's jobs.
    ///
    /// @param user who will use it, for people: `export 'e0'`
    /// @throws BlockException if another user of the node does not agree, with both users' names
    public Gate connect(Node node, String user, Access access) throws BlockException {
        return connect(node, user, "root", access);
    }

    /// The same for a node that is not there yet.
    ///
    /// @param role what the node is to that one: `file`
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

    /// Makes an edge for whom other programs need not be kept out.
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

    /// Has nodes keep other programs out as far as their users need it from now on: not at all
    /// while there are none.
    public void followUsers(Collection<Node> opened) {
        claims.follow(opened);
        lock.lock();
        try {
            if (changes.isMine()) {
                // It claims what it needs when it leads edges here, and nothing may come between.
                return;
            }
        } finally {
            lock.unlock();
        }
        claims.relax(Set.copyOf(opened));
    }

    /// Ends a root, waiting for its requests first. None follow: whoever sent them has stopped. A
    /// node that was left to its users and has no more is closed.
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
            throw new UncheckedIOException(e);
        } finally {
            claims.relax(below);
        }
    }

    /// Has a node go by another name and driver, because its device does something else now.
    ///
    /// @param name if another node has it, this one keeps its own
    /// @param unused the edges that the device has given up: nothing is in flight there
    public void rename(Node node, String name, String driver, String... unused) {
        List<Gate> left = new ArrayList<>();
        lock.lock();
        try {
            node.rename(node(name) == null ? name : node.name(), driver);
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

    /// Has the user of an edge allow other changes than before.
    public void allow(Gate edge, Access.Changes changes) {
        edges.allow(edge, changes);
    }

    /// The node of this name, or null.
    public @Nullable Node node(String name) {
        return nodes.stream()
                .filter(node -> node.name().equals(name))
                .findFirst()
                .orElse(null);
    }

    /// The nodes, in the order in which they were added.
    public List<Node> nodes() {
        return List.copyOf(nodes);
    }

    /// The node that an edge leads to, or null if the edge is not of this graph.
    public @Nullable Node target(Gate edge) {
        return edges.target(edge);
    }

    /// Who uses a node, for people: `export 'e0'`, `node 'disk' (as its 'file')`.
    public List<String> users(Node node) {
        return edges.of(node).stream().map(Use::title).toList();
    }

    /// Whether requests can come to a node: an export or the like leads to it, or to one above.
    public boolean isReached(Node node) {
        Set<Node> above = edges.above(Set.of(node));
        return edges.all().stream().anyMatch(use -> use.parent() == null && above.contains(use.target()));
    }

    /// Whether a node uses another, or is it.
    public boolean isAbove(Node node, Node other) {
        return below(node).contains(other);
    }

    /// All edges as they are at this moment.
    public List<EdgeReport> edges() {
        return AccessCheck.report(List.copyOf(edges.all()));
    }

    /// Begins a change of these nodes: lets no request in at any root above them, and waits until
    /// those in flight are done. Changes elsewhere go on; one of the same nodes, or of nodes above
    /// them, is waited for.
    ///
    /// @param patience how long all of it may wait
    /// @throws BlockException with `TIMEOUT` if that was too short: it names the node that did not
    ///     come to rest, and all is as it was before. With `GONE` if a node has left the graph, as
    ///     one does that the awaited change reopens
    public Change change(Duration patience, Node... touched) throws BlockException {
        return change(patience, Set.of(touched), Set.of());
    }

    /// Begins a change as [#change(Duration, Node...)] does, and also drains nodes whose data and edges
    /// stay as they are. Their users need not allow changes.
    public Change change(Duration timeout, Set<Node> touched, Set<Node> drained) throws BlockException {
        assert RequestScope.outside() : "a request changes the graph";
        AccessCheck.checkTouched(edges.all(), touched);
        Set<Node> all = new HashSet<>(touched);
        all.addAll(drained);
        Change change = reserve(timeout, all, use -> use.parent() == null);
        change.drain(timeout);
        return change;
    }

    /// Closes the device of a node, which has failed, and opens it anew; holds only what reaches
    /// it. If that fails, so do its users' requests until another call succeeds.
    public void renew(Node node, Change.Opening anew) throws BlockException {
        assert RequestScope.outside() : "a request changes the graph";
        try (Change change = reserve(FOREVER, Set.of(node), use -> use.target().equals(node))) {
            change.drain(FOREVER);
            change.renew(node, anew);
        }
    }

    /// Waits, however long it takes, until no request is in flight at or below any root above the
    /// node, and lets none in until the result is closed.
    @Override
    public Change drain(Node node) {
        try {
            return change(FOREVER, node);
        } catch (BlockException e) {
            throw new IllegalArgumentException(e.getMessage(), e);
        }
    }

    /// Does what [Change#replace] does, however long it takes.
    ///
    /// @throws IllegalArgumentException if their sizes differ
    public void replace(Node before, Node after) {
        try (Change change = change(FOREVER, before, after)) {
            change.replace(before, after);
            change.commit();
        } catch (BlockException e) {
            throw new IllegalArgumentException(e.getMessage(), e);
        }
    }

    /// Takes a node that nothing leads to out of the graph, closes its device and gives up its
    /// edges.
    ///
    /// @throws BlockException if something uses it, or closing failed
    public void remove(Node node) throws BlockException {
        assert RequestScope.outside() : "a request changes the graph";
        Set<Node> below = below(node);
        lock.lock();
        try {
            changes.awaitOthers(() -> Set.of(node), System.nanoTime() + FOREVER.toNanos());
            checkPresent(node);
            List<Use> left = edges.of(node);
            if (!left.isEmpty()) {
                throw Use.refusal(node, left);
            }
            nodes.remove(node);
            claims.forget(node);
            leftToUsers.remove(node);
        } finally {
            lock.unlock();
        }
        try {
            node.close();
        } finally {
            end(node.children().values());
            claims.relax(below);
        }
    }

    /// Leaves a node to those who use it: it closes with the last edge that leads to it.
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

    /// Leaves all nodes to those who use them; what nobody uses closes now, from the top down.
    ///
    /// @throws BlockException the first failure; the others are closed all the same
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

    /// Ends edges through which nothing goes any more, and closes what was left to their users.
    ///
    /// @throws BlockException the first failure to close a device; the others are closed all the
    ///     same
    void end(Collection<Gate> over) throws BlockException {
        Attempts<BlockException> attempts = new Attempts<>(BlockException.class);
        Deque<Gate> ending = new ArrayDeque<>(over);
        while (!ending.isEmpty()) {
            Node unused = forget(ending.remove());
            if (unused == null) {
                continue;
            }
            attempts.make(unused::close);
            ending.addAll(unused.children().values());
        }
        attempts.finish();
    }

    private @Nullable Node forget(Gate edge) {
        lock.lock();
        try {
            Use use = edges.remove(edge);
            if (use == null
                    || !leftToUsers.contains(use.target())
                    || !edges.of(use.target()).isEmpty()) {
                return null;
            }
            leftToUsers.remove(use.target());
            nodes.remove(use.target());
            claims.forget(use.target());
            return use.target();
        } finally {
            lock.unlock();
        }
    }

    Claims claims() {
        return claims;
    }

    Edges uses() {
        return edges;
    }

    /// The node itself and all that can be reached from it.
    Set<Node> below(Node node) {
        return edges.below(Set.of(node));
    }

    /// Notes that edges lead to another node.
    ///
    /// @throws BlockException if its users do not agree; then they lead where they did
    void lead(Collection<Gate> moved, Node from, Node target) throws BlockException {
        lock.lock();
        try {
            edges.lead(moved, from, target);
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

    /// Puts nodes that were opened anew where those of their names were.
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

    /// @param holds which of the edges to the nodes, or to nodes above them, let nothing in
    private Change reserve(Duration patience, Set<Node> touched, Predicate<Use> holds) throws BlockException {
        long deadline = System.nanoTime() + patience.toNanos();
        lock.lock();
        try {
            changes.awaitOthersAbove(() -> edges.above(touched), deadline);
            for (Node node : touched) {
                if (!nodes.contains(node)) {
                    throw new BlockException(
                            Kind.GONE, "node '%s' was reopened or removed meanwhile: try again".formatted(node.name()));
                }
            }
            Set<Node> reserved = edges.above(touched);
            Set<Gate> held = new HashSet<>();
            for (Use use : edges.all()) {
                if (holds.test(use) && reserved.contains(use.target())) {
                    held.add(use.gate());
                }
            }
            Change change = new Change(this, reserved, held, deadline);
            changes.begin(change);
            return change;
        } finally {
            lock.unlock();
        }
    }

    private void checkPresent(Node node) {
        if (!nodes.contains(node)) {
            throw new IllegalArgumentException("'%s' is not in this graph".formatted(node.name()));
        }
    }

    /// A drained section of the graph, which ends when it is closed.
    ///
    /// @deprecated use [Change]
    @Deprecated
    public abstract static sealed class Drain implements AutoCloseable permits Change {
        Drain() {}

        @Override
        public abstract void close();
    }
}
