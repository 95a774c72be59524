package dev.lockstep.colo.link;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.IoCall;
import dev.lockstep.colo.PairTls;
import dev.lockstep.colo.machine.Timing;
import dev.lockstep.nbd.Address;
import dev.lockstep.qmp.ErrorClass;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.QmpClient;
import dev.lockstep.qmp.QmpException;
import dev.lockstep.qmp.SharedConnection;
import dev.lockstep.qmp.VolumePolls;
import dev.lockstep.qmp.VolumeSelector;
import java.io.IOException;
import java.net.SocketTimeoutException;
import java.time.Duration;
import java.util.HashMap;
import java.util.Iterator;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.OptionalLong;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.atomic.AtomicReference;
import java.util.concurrent.locks.LockSupport;
import java.util.function.Consumer;
import java.util.function.ToLongFunction;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ObjectNode;

/// The one connection over which this process polls all volumes of another host together.
///
/// The polls are heartbeats, which confirm their sessions individually, and the queries of forwarders. The link has
/// a platform thread, so that a busy guest does not delay it. It reconnects by itself, and ends with its last poll.
public final class HostLink {
    /// Receives the outcomes of a poll, on the link's thread. No method blocks.
    public interface Listener {
        /// Returns the arguments of the command. They are sent again when another object is returned.
        ObjectNode arguments();

        /// Returns how often the command must run.
        default long intervalNanos() {
            return Timing.HEARTBEAT_NANOS_MAX;
        }

        /// Returns how soon the command must run after a change of the volume.
        default long delayNanos() {
            return intervalNanos();
        }

        /// Whether the command need only run after a change of the volume, and otherwise every few seconds. A lazy
        /// poll receives only changes.
        default boolean isLazy() {
            return false;
        }

        /// Receives the return value after every complete exchange and after a change, as the same object while it is
        /// unchanged.
        ///
        /// @param sentNanos a time before the command ran
        /// @throws IOException if the value is malformed, which is passed to [#failed]
        void replied(JsonNode value, long sentNanos) throws IOException;

        /// Receives a [QmpException] of the command, a [SocketTimeoutException] if the host is silent, or the cause
        /// of a lost connection.
        void failed(IOException cause);

        /// Reports that the address belongs to a single node. The poll has ended.
        void foundNoHost();

        /// Whether the end of the connection ends something, so that silence is no reason to reconnect.
        default boolean needsConnection() {
            return false;
        }
    }

    /// The time-out of an attempt to connect, and of an exchange.
    private static final Duration TIMEOUT = Duration.ofSeconds(3);

    /// An exchange that takes this long shows that the host is unreachable, for now.
    private static final long SILENCE_NANOS = TIMEOUT.toNanos() / 2;

    /// The shortest interval between two exchanges. A lost host is tried once in a tick.
    private static final long INTERVAL_MIN_NANOS = TimeUnit.MILLISECONDS.toNanos(10);

    /// Both hosts examine every poll in each exchange, so the shortest interval grows by this time for each.
    private static final long POLL_NANOS = TimeUnit.MICROSECONDS.toNanos(150);

    /// If this many volumes wait for a host or for its replicas, they connect only after a poll has found the replica.
    /// Their attempts would otherwise displace the link from the host's monitor.
    static final int CROWD_MIN = 32;

    /// How many polls other than heartbeats one exchange adds, so that a host that has just started replies in time.
    private static final int QUERIES_ADDED_MAX = 250;

    private static final Duration CONNECT_TURN = Duration.ofMillis(500);

    /// Keeps a command below the size limit of a monitor.
    private static final int ADDED_MAX = 2000;

    private static final Logger LOG = LoggerFactory.getLogger("lockstep.colo");
    private static final Map<Destination, HostLink> LINKS = new ConcurrentHashMap<>();
    private static final AtomicLong NEXT_ID = new AtomicLong();

    private record Destination(Address monitor, PairTls tls) {}

    private final Destination destination;
    private final Set<Poll> polls = ConcurrentHashMap.newKeySet();
    private final Thread thread;
    private final ConnectQueue connecting = new ConnectQueue(CONNECT_TURN);

    /// The volumes whose polls show that the host runs no replica. Only the link's thread changes it.
    private final Set<VolumeSelector> absent = ConcurrentHashMap.newKeySet();

    /// Whether the next exchange is due at once.
    private final AtomicBoolean hurried = new AtomicBoolean();

    /// Why the last exchange has failed; null if it has succeeded, or if a few volumes wait for a first answer.
    private volatile @Nullable String fault;

    /// Whether the last exchange has failed, even if no host has answered yet.
    private volatile boolean failing;

    /// When the exchange in progress began; empty between exchanges, and until a host has answered.
    private volatile OptionalLong askedNanos = OptionalLong.empty();

    /// Carries the volumes' own commands, which may be slow and must not delay the polls.
    private final SharedConnection commands;

    /// Whether the last exchange with a host has succeeded, so that the volumes use `commands`.
    private volatile boolean sharesCommands;

    private volatile boolean answered;

    // Used only by the link's thread.
    private @Nullable QmpClient client;

    /// When the last complete exchange began.
    private long completeNanos = System.nanoTime();

    /// The polls that the host may know on the current connection, by ID.
    private final Map<Long, Poll> announced = new HashMap<>();

    private HostLink(Destination destination) {
        this.destination = destination;
        commands = new SharedConnection(destination.monitor());
        thread = Thread.ofPlatform()
                .daemon()
                .name("colo-host-link " + destination.monitor())
                .unstarted(this::run);
    }

    /// Runs a command on the monitor of a peer's volume again and again, until the poll is closed. It does not block.
    public static Poll poll(Peer peer, String command, Listener listener) {
        AtomicReference<@Nullable Poll> added = new AtomicReference<>();
        HostLink link = LINKS.compute(new Destination(peer.monitor(), peer.tls()), (destination, known) -> {
            HostLink used = known == null ? new HostLink(destination) : known;
            Poll poll = used.new Poll(peer.selector(), command, listener);
            used.polls.add(poll);
            added.set(poll);
            if (known == null) {
                used.thread.start();
            }
            return used;
        });
        link.hurry();
        return Objects.requireNonNull(added.get());
    }

    /// Whether this process polls a host, and the last exchange has failed.
    public static boolean isFailing(Address monitor, PairTls tls) {
        HostLink link = LINKS.get(new Destination(monitor, tls));
        return link != null && link.failing;
    }

    /// Rejects a host that this process cannot reach at present, so that its volumes do not each try to connect.
    static void requireReachable(Peer peer) throws IOException {
        HostLink link = LINKS.get(new Destination(peer.monitor(), peer.tls()));
        if (link == null) {
            return;
        }
        String reason = link.fault;
        if (reason != null) {
            link.hurry();
            throw new IOException(reason);
        }
        if (link.askedNanos.stream().anyMatch(asked -> System.nanoTime() - asked > SILENCE_NANOS)) {
            throw new IOException(peer.monitor() + " does not respond");
        }
        if (!link.answered && link.polls.size() >= CROWD_MIN) {
            throw new IOException(peer.monitor() + " has not answered yet");
        }
        if (link.absent.size() >= CROWD_MIN && link.absent.contains(peer.selector())) {
            throw new IOException(peer.monitor() + " has not started its replica of this volume yet");
        }
    }

    /// Runs an attempt to connect to a peer's volume. If this process polls the peer's host, it waits for its turn.
    public static <T> T inTurn(Peer peer, IoCall<T, BlockException> attempt) throws BlockException {
        HostLink link = LINKS.get(new Destination(peer.monitor(), peer.tls()));
        return link == null ? attempt.run() : link.connecting.run(() -> requireReachable(peer), attempt);
    }

    /// Connects to the monitor of a peer's volume, for commands with short replies. If this process polls the peer's
    /// host, the connections of all volumes share one socket.
    public static QmpClient connect(Peer peer, Duration timeout) throws IOException, InterruptedException {
        HostLink link = LINKS.get(new Destination(peer.monitor(), peer.tls()));
        QmpClient.Listener deaf = new QmpClient.Listener() {};
        return link == null || !link.sharesCommands
                ? peer.connect(timeout, deaf)
                : link.commands.connect(
                        timeout,
                        peer.tls().client(peer.monitor()),
                        peer.selector().toString(),
                        deaf);
    }

    /// A command that is repeated.
    public final class Poll implements AutoCloseable {
        private final long id = NEXT_ID.incrementAndGet();
        private final VolumeSelector volume;
        private final String command;
        private final Listener listener;
        private final AtomicBoolean requested = new AtomicBoolean();

        // Used only by the link's thread.
        /// The arguments that the host has; null if they must be sent.
        private @Nullable ObjectNode sent;

        private boolean lazy;
        private boolean changed;
        private JsonNode outcome = Json.object();

        private Poll(VolumeSelector volume, String command, Listener listener) {
            this.volume = volume;
            this.command = command;
            this.listener = listener;
        }

        /// Runs the command at once, and reports its outcome even if that is unchanged.
        public void runSoon() {
            requested.set(true);
            hurry();
        }

        /// Ends the poll without waiting. Its listener may receive one more outcome.
        @Override
        public void close() {
            if (polls.remove(this)) {
                hurry();
            }
        }
    }

    private void hurry() {
        if (!hurried.getAndSet(true)) {
            LockSupport.unpark(thread);
        }
    }

    private void run() {
        try {
            while (LINKS.compute(destination, (_, _) -> polls.isEmpty() ? null : this) != null) {
                long begin = System.nanoTime();
                hurried.set(false);
                List<Poll> current = List.copyOf(polls);
                long interval = shortest(current, Listener::intervalNanos);
                boolean partial = begin - completeNanos < interval;
                completeNanos = partial ? completeNanos : begin;
                askedNanos = answered ? OptionalLong.of(begin) : OptionalLong.empty();
                exchange(current, begin, partial);
                askedNanos = OptionalLong.empty();
                long due = begin + Math.min(completeNanos + interval - begin, shortest(current, Listener::delayNanos));
                for (long left = pauseNanos(begin, due); left > 0; left = pauseNanos(begin, due)) {
                    LockSupport.parkNanos(this, left);
                }
            }
        } finally {
            disconnect();
            commands.close();
        }
    }

    private static long shortest(List<Poll> current, ToLongFunction<Listener> nanos) {
        long shortest = Timing.HEARTBEAT_NANOS_MAX;
        for (Poll poll : current) {
            shortest = Math.min(shortest, nanos.applyAsLong(poll.listener));
        }
        return shortest;
    }

    private long pauseNanos(long begin, long due) {
        long least = client == null
                ? Timing.TICK_NANOS
                : Math.clamp(polls.size() * POLL_NANOS, INTERVAL_MIN_NANOS, Timing.TICK_NANOS);
        return begin + Math.max(least, hurried.get() ? 0 : due - begin) - System.nanoTime();
    }

    private void exchange(List<Poll> current, long begin, boolean partial) {
        try {
            QmpClient connection = connect();
            if (!connection.isHost()) {
                answered = false;
                fault = null;
                disconnect();
                notifyEach(current, poll -> {
                    polls.remove(poll);
                    poll.listener.foundNoHost();
                });
                return;
            }
            ObjectNode changes = changes(current).put("partial", partial);
            for (JsonNode outcome : connection.execute(VolumePolls.COMMAND, changes, TIMEOUT)) {
                Poll poll = announced.get(outcome.path("id").asLong());
                if (poll != null) {
                    poll.outcome = outcome;
                    poll.changed = true;
                    boolean lacksCommand =
                            outcome.path("class").asString().equals(ErrorClass.COMMAND_NOT_FOUND.wireName());
                    boolean _ = lacksCommand ? absent.add(poll.volume) : absent.remove(poll.volume);
                }
            }
            answered = true;
            sharesCommands = true;
            failing = false;
            fault = null;
            notifyEach(current, poll -> report(poll, begin, partial));
        } catch (SocketTimeoutException e) {
            // The reply is lost, so the host has to send every outcome again.
            current.forEach(poll -> poll.sent = null);
            if (current.stream().noneMatch(poll -> polls.contains(poll) && poll.listener.needsConnection())) {
                disconnect();
            }
            fail(current, e);
        } catch (IOException | InterruptedException | RuntimeException | Error e) {
            disconnect();
            fail(current, new IOException(e.getMessage(), e));
        }
    }

    private void fail(List<Poll> current, IOException cause) {
        failing = true;
        sharesCommands = false;
        commands.retire();
        fault = answered || polls.size() >= CROWD_MIN ? String.valueOf(cause.getMessage()) : null;
        notifyEach(current, poll -> poll.listener.failed(cause));
    }

    private QmpClient connect() throws IOException, InterruptedException {
        if (client == null) {
            Address monitor = destination.monitor();
            client = QmpClient.connect(monitor, TIMEOUT, destination.tls().client(monitor), new QmpClient.Listener() {
                @Override
                public void lost(IOException cause) {
                    hurry();
                }
            });
        }
        return client;
    }

    /// Returns the polls that have been added, changed or closed since the last exchange.
    @SuppressWarnings("ReferenceEquality")
    private ObjectNode changes(List<Poll> current) {
        ObjectNode changes = Json.object();
        for (Iterator<Poll> each = announced.values().iterator(); each.hasNext(); ) {
            Poll poll = each.next();
            if (!polls.contains(poll)) {
                changes.withArrayProperty("remove").add(poll.id);
                each.remove();
                absent.remove(poll.volume);
            }
        }
        int added = 0;
        for (Poll poll : current) {
            ObjectNode arguments = poll.listener.arguments();
            boolean lazy = poll.listener.isLazy();
            if (poll.requested.getAndSet(false)) {
                poll.sent = null;
            }
            if ((arguments != poll.sent || lazy != poll.lazy) && polls.contains(poll)) {
                if (added >= (poll.listener.needsConnection() ? ADDED_MAX : QUERIES_ADDED_MAX)) {
                    hurry();
                    continue;
                }
                added++;
                poll.sent = arguments;
                poll.lazy = lazy;
                announced.put(poll.id, poll);
                changes.withArrayProperty("add")
                        .addObject()
                        .put("id", poll.id)
                        .put("volume", poll.volume.toString())
                        .put("execute", poll.command)
                        .put("lazy", lazy)
                        .set("arguments", arguments);
            }
        }
        return changes;
    }

    private static void report(Poll poll, long sentNanos, boolean partial) {
        if (poll.sent == null || ((poll.lazy || partial) && !poll.changed)) {
            return;
        }
        poll.changed = false;
        try {
            JsonNode value = poll.outcome.get("return");
            if (value == null) {
                throw new QmpException(
                        ErrorClass.of(poll.outcome.path("class").asString()),
                        poll.outcome.path("desc").asString());
            }
            poll.listener.replied(value, sentNanos);
        } catch (IOException e) {
            poll.listener.failed(e);
        }
    }

    /// Notifies the polls that are still open. A fault in one volume's listener does not reach the others.
    private void notifyEach(List<Poll> current, Consumer<Poll> notification) {
        for (Poll poll : current) {
            try {
                if (polls.contains(poll)) {
                    notification.accept(poll);
                }
            } catch (RuntimeException e) {
                LOG.error("{}: internal error while polling {}", poll.volume, destination.monitor(), e);
            }
        }
    }

    private void disconnect() {
        if (client != null) {
            client.close();
            client = null;
        }
        announced.values().forEach(poll -> poll.sent = null);
        announced.clear();
        absent.clear();
    }
}
