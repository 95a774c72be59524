package dev.lockstep.repagent.agent;

import static dev.lockstep.block.Units.SECTOR_BYTES;

import dev.lockstep.block.Attempts;
import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.open.OptionReader;
import dev.lockstep.block.open.Options;
import dev.lockstep.image.DiskAgent;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.Deadline;
import dev.lockstep.nbd.Dialer;
import dev.lockstep.nbd.tls.ClientTls;
import dev.lockstep.nbd.tls.TlsChannel;
import dev.lockstep.nbd.tls.TlsCredentials;
import dev.lockstep.qmp.QmpServer;
import dev.lockstep.repagent.Message.AgentShutdown;
import dev.lockstep.repagent.MessageChannel;
import dev.lockstep.repagent.Protocol;
import dev.lockstep.repagent.RefusedException;
import dev.lockstep.repagent.agent.AgentStatus.State;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.nio.channels.SocketChannel;
import java.nio.file.Path;
import java.time.Duration;
import java.time.InstantSource;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.TimeUnit;
import java.util.function.Function;
import java.util.function.Predicate;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Replicates the disks of a machine asynchronously to a hub. Thread-safe.
///
/// ```java
/// try (Agent agent = Agent.start(AgentOptions.of("vm1", hub, null, null, false), clock)) {
///     BlockDevice disk = agent.protect("V1", new Gate(image), Path.of("a.raw.repagent"));
///     ... serve disk, and close it ...
/// }
/// ```
public final class Agent implements DiskAgent {

    private static final Logger LOG = LoggerFactory.getLogger("lockstep.repagent");
    private static final Duration CONNECT_TIMEOUT = Duration.ofSeconds(10);

    /// The delay between connection attempts doubles from this minimum to the maximum.
    private static final long PAUSE_MILLIS_MIN = 250;

    private static final long PAUSE_MILLIS_MAX = 8000;

    /// How long closing a disk waits for the hub to acknowledge the last writes.
    private static final long LAST_WRITES_NANOS = TimeUnit.SECONDS.toNanos(5);

    /// The interval at which write-intent marks are cleared and unreadable clusters are retried.
    private static final Duration MAINTENANCE = Duration.ofSeconds(10);

    /// Distinguishes this agent from others that use the machine's name.
    private final int id = ThreadLocalRandom.current().nextInt(1, Integer.MAX_VALUE);

    private final AgentOptions options;
    private final List<Volume> volumes = new CopyOnWriteArrayList<>();
    private final SendQueue outgoing;
    private final @Nullable FreezeHook hook;
    private final CountDownLatch closing = new CountDownLatch(1);
    private volatile @Nullable HubSession session;

    /// Why there is no connection; empty while connected.
    private volatile String problem = "not connected yet";

    private final Map<Volume, BlockDevice> devices = new ConcurrentHashMap<>();

    /// The states of the files that their callers do not track, by volume name.
    private final Map<String, LastState> lastStates = new ConcurrentHashMap<>();

    private volatile Predicate<BlockDevice> isInUse = _ -> false;
    private volatile Function<BlockDevice, Set<Integer>> clients = _ -> Set.of();
    private final GuestFence fence = new GuestFence(
            () -> devices.values().stream().anyMatch(isInUse) || absentGuest().isPresent());

    private final long pauseMillisMin;

    /// Why the agent itself is ending the current connection, or null.
    private volatile @Nullable String plannedDisconnect;

    private final StateReporter reporter = new StateReporter(this::progress, this::isPaused);

    Agent(AgentOptions options, InstantSource clock, long queueBytes, long pauseMillisMin) {
        this.options = options;
        this.pauseMillisMin = pauseMillisMin;
        outgoing = new SendQueue(clock, queueBytes);
        Path program = options.freezeHook();
        hook = program == null ? null : new FreezeHook(program);
    }

    /// Starts the agent that `--object repagent` defines. The options are `name` (the machine), `hub` (its
    /// address), `tls-creds`, `tls-hostname`, `insecure` (allow a remote hub without TLS) and `freeze-hook`.
    public static DiskAgent start(OptionReader options, Function<String, TlsCredentials> credentials)
            throws BlockException {
        String creds = options.textOrNull("tls-creds");
        String hostname = options.textOrNull("tls-hostname");
        String hook = options.textOrNull("freeze-hook");
        ClientTls tls = creds == null
                ? null
                : ClientTls.required(credentials.apply(creds)).withHostname(hostname);
        return start(
                AgentOptions.of(
                        options.text("name"),
                        Address.parse(options.text("hub")),
                        tls,
                        hook == null ? null : Path.of(hook),
                        options.bool("insecure", false)),
                InstantSource.system());
    }

    /// Starts an agent without disks. It connects to the hub once it has one.
    public static Agent start(AgentOptions options, InstantSource clock) {
        Agent agent = of(options, clock);
        agent.begin();
        return agent;
    }

    /// Creates an agent that does not connect before [#begin], so that several disks can be added first.
    public static Agent of(AgentOptions options, InstantSource clock) {
        return new Agent(options, clock, SendQueue.LIMIT_BYTES, PAUSE_MILLIS_MIN);
    }

    /// Starts the background threads, which connect to the hub and reconnect after every failure.
    public void begin() {
        Thread.ofVirtual().name("repagent").start(this::keepConnected);
        Thread.ofVirtual().name("repagent-heartbeat").start(this::sendHeartbeats);
        Thread.ofVirtual().name("repagent-maintenance").start(() -> repeat(MAINTENANCE, this::maintain));
        Thread.ofVirtual().name("repagent-guests").start(() -> repeat(Protocol.HEARTBEAT, this::recordGuests));
    }

    @Override
    public BlockDevice protect(String volume, Gate disk, Path log) throws BlockException {
        return protect(volume, disk, log, false);
    }

    @Override
    public BlockDevice protect(String volume, Gate disk, Path log, Path image) throws BlockException {
        LastState last;
        boolean changed;
        try {
            last = new LastState(image);
            last.includeFilesOf(disk);
            changed = last.isOutdated(log);
        } catch (IOException e) {
            throw new BlockException(Kind.IO, "cannot check %s for changes: %s".formatted(image, e.getMessage()), e);
        }
        BlockDevice device = protect(volume, disk, log, changed);
        setImageFile(volume, image);
        last.followNode(log);
        lastStates.put(volume, last);
        return device;
    }

    /// Protects a disk that may have been modified without its agent.
    ///
    /// @param changed whether it was, in which case the whole disk is compared with the replica
    public BlockDevice protect(String volume, Gate disk, Path log, boolean changed) throws BlockException {
        if (!Protocol.NAME.matcher(volume).matches()) {
            throw invalid("invalid volume name '%s': use 1 to 64 letters, digits, '.', '_' and '-'", volume);
        }
        if (volumes.stream().anyMatch(other -> other.name.equals(volume))) {
            throw invalid("the machine already has a volume '%s'", volume);
        }
        if (disk.size() % SECTOR_BYTES != 0) {
            throw invalid("cannot protect %s: its size is not a multiple of 512 bytes", disk.description());
        }
        // On reconnecting, the hub starts a new generation, which voids a bitmap file that could not be deleted.
        Volume added = new Volume(volume, disk, log, this::disconnect);
        added.history.checkFiles(changed, outgoing);
        if (added.returning || (volumes.stream().allMatch(Volume::isNew) && added.history.isDeposed())) {
            fence.depose();
        }
        BlockDevice device = new ProtectedDisk(this, added, outgoing);
        devices.put(added, device);
        volumes.add(added);
        // A recovery point must cover all volumes of the machine.
        reconnect("volume '%s' was added".formatted(volume));
        return device;
    }

    private static BlockException invalid(String sentence, String what) {
        return new BlockException(Kind.INVALID, sentence.formatted(what));
    }

    @Override
    public void sendEventsTo(QmpServer monitor) {
        reporter.sendEventsTo(monitor);
    }

    @Override
    public void setImageFile(String volume, Path image) {
        volumes.stream().filter(each -> each.name.equals(volume)).forEach(each -> each.image = image);
    }

    /// Makes the record of a clean stop describe the image to which a disk has switched.
    void followImage(Volume volume, Path image) {
        volume.image = image;
        try {
            LastState last = new LastState(image);
            last.followNode(volume.logFile);
            lastStates.put(volume.name, last);
        } catch (IOException e) {
            LOG.warn("cannot examine {}, so the next start compares all of it: {}", image, e.getMessage());
        }
    }

    @Override
    public void watchGuests(Predicate<BlockDevice> hasGuest) {
        isInUse = hasGuest;
    }

    @Override
    public void watchProcesses(Function<BlockDevice, Set<Integer>> processes) {
        clients = processes;
    }

    private Optional<String> absentGuest() {
        return volumes.stream().flatMap(each -> each.guests.problem().stream()).findFirst();
    }

    @Override
    public Options status() {
        return progress().options();
    }

    /// Returns the current state and replication lag.
    public AgentStatus progress() {
        long stale = volumes.stream().mapToLong(Volume::staleBytes).sum();
        String why = problem;
        Optional<String> trouble = volumes.stream()
                .map(Volume::problem)
                .filter(text -> !text.isEmpty())
                .findFirst()
                .or(() -> absentGuest().filter(_ -> fence.reason() != null))
                .or(fence::problem);
        State connectedState = outgoing.hasPoint() ? State.PROTECTED : State.SYNCHRONISING;
        long behind = outgoing.behindMillis();
        if (volumes.stream().anyMatch(volume -> volume.returning)) {
            connectedState = State.RETURNING;
        } else if (isPaused()) {
            connectedState = State.BEHIND;
            trouble = Optional.of(StateReporter.PAUSED);
        } else if (stale > 0 || volumes.stream().anyMatch(Volume::isResized)) {
            connectedState = State.SYNCHRONISING;
        } else if (outgoing.isBehind()) {
            connectedState = State.BEHIND;
        }
        return new AgentStatus(
                options.machine(),
                options.hub().toString(),
                why.isEmpty() ? connectedState : State.AWAY,
                why.isEmpty() ? trouble.orElse("") : why,
                behind,
                outgoing.waitingBytes(),
                stale,
                volumes.stream().map(volume -> volume.name).toList());
    }

    private boolean isPaused() {
        HubSession current = session;
        return current != null && current.isPaused();
    }

    /// Disconnects from the hub. Open disks keep working and keep tracking their writes.
    @Override
    public void close() {
        closing.countDown();
        disconnect();
        awaitThaw();
        lastStates.values().forEach(LastState::storeAgain);
    }

    @Override
    public void forgetClosedDisks() {
        lastStates
                .keySet()
                .retainAll(volumes.stream().map(volume -> volume.name).toList());
    }

    private void awaitThaw() {
        if (hook != null) {
            hook.awaitThaw();
        }
    }

    /// Returns the protected disks.
    List<Volume> volumes() {
        return volumes;
    }

    /// Removes a disk that has been closed, after waiting briefly for the hub's acknowledgement.
    void release(Volume volume) throws BlockException {
        if (!volumes.contains(volume)) {
            return;
        }
        boolean whole = false;
        outgoing.point("", false);
        try {
            whole = outgoing.awaitConfirmed(LAST_WRITES_NANOS);
        } catch (InterruptedException _) {
            Thread.currentThread().interrupt();
        }
        Attempts<BlockException> steps = new Attempts<>(BlockException.class);
        steps.make(() -> volume.flush(outgoing));
        volume.maintain(outgoing, true);
        if (volume.log.nextMarked(0) < volume.log.regions() && !volume.returning && fence.reason() == null) {
            LOG.warn(
                    "the hub may lack writes to volume '{}'. They are replicated when it is next protected",
                    volume.name);
        }
        volumes.remove(volume);
        devices.remove(volume);
        plannedDisconnect = "volume '%s' was closed".formatted(volume.name);
        HubSession last = session;
        if (last != null && volumes.isEmpty()) {
            if (whole) {
                outgoing.send(new AgentShutdown());
                last.awaitEnd(LAST_WRITES_NANOS);
            }
            last.close();
        }
        if (volumes.isEmpty()) {
            awaitThaw();
        }
        steps.make(volume::closeLog);
        Optional.ofNullable(lastStates.get(volume.name)).ifPresent(state -> state.closeNode(volume.disk));
        steps.finish();
    }

    /// Ends the connection as part of a planned operation. The next one is made soon.
    private void reconnect(String reason) {
        if (session != null) {
            plannedDisconnect = reason;
            if (problem.isEmpty()) {
                // The hub then logs no warning.
                outgoing.send(new AgentShutdown());
            } else {
                disconnect();
            }
        }
    }

    /// Closes the current connection. The agent then reconnects.
    void disconnect() {
        HubSession current = session;
        if (current != null) {
            current.close();
        }
    }

    private void keepConnected() {
        try {
            long pause = pauseMillisMin;
            List<Volume> before = List.of();
            while (!Time.await(closing, Duration.ofMillis(pause))) {
                // Wait until the set of disks is stable: a recovery point must cover all of them.
                List<Volume> present = List.copyOf(volumes);
                boolean fresh = present.isEmpty() || !present.equals(before) || runSession(present);
                pause = fresh ? pauseMillisMin : Math.min(2 * pause, PAUSE_MILLIS_MAX);
                before = present;
            }
        } catch (InterruptedException _) {
            // The process is exiting.
        }
    }

    /// Connects and serves the hub until the connection ends.
    ///
    /// @return whether the hub accepted the agent, so that the next attempt need not back off
    private boolean runSession(List<Volume> present) {
        boolean accepted = false;
        try (HubSession now = connect(present)) {
            plannedDisconnect = null;
            session = now;
            if (closing.getCount() == 0 || !present.equals(volumes)) {
                return false;
            }
            now.handshake(options.machine(), id);
            accepted = true;
            problem = "";
            reporter.update(false);
            now.run();
            disconnected("the failback has completed; reconnecting", true);
        } catch (IOException | RuntimeException | OutOfMemoryError e) {
            String planned = plannedDisconnect;
            disconnected(planned != null ? planned : describe(e), planned != null);
            accepted &= !(e instanceof RefusedException);
        } finally {
            session = null;
            plannedDisconnect = null;
        }
        return accepted;
    }

    /// Describes a failed connection, and a fence that no hub explains. The fence's remedy does not apply to the
    /// inconsistent disks of a failback.
    private String describe(Throwable failure) {
        String cause = Objects.requireNonNullElse(failure.getMessage(), "the connection was closed");
        String fenced = fence.reason();
        return fenced == null
                        || failure instanceof RefusedException
                        || volumes.stream().anyMatch(each -> each.returning)
                ? cause
                : cause + ". Writes are rejected because " + fenced;
    }

    GuestFence fence() {
        return fence;
    }

    private void disconnected(String reason, boolean isPlanned) {
        problem = reason;
        if (closing.getCount() > 0) {
            reporter.update(isPlanned || volumes.isEmpty());
        }
    }

    private HubSession connect(List<Volume> present) throws IOException {
        for (Volume volume : present) {
            volume.adoptSize(outgoing);
        }
        SocketChannel socket = Dialer.DEFAULT.connect(options.hub(), CONNECT_TIMEOUT);
        boolean done = false;
        try (Deadline _ = Deadline.closing(CONNECT_TIMEOUT, socket)) {
            MessageChannel channel = new MessageChannel(
                    options.tls() == null
                            ? socket
                            : TlsChannel.handshake(socket, options.tls().newEngine(options.hub())));
            ResyncRounds rounds = new ResyncRounds(present, outgoing);
            done = true;
            return new HubSession(channel, present, outgoing, rounds, fence, hook);
        } finally {
            if (!done) {
                socket.close();
            }
        }
    }

    /// Sends a point each second, and closes a connection that is silent or out of date.
    private void sendHeartbeats() {
        try {
            while (!Time.await(closing, Protocol.HEARTBEAT)) {
                outgoing.point("", false);
                HubSession current = session;
                if (current != null && current.isSilentFor(Protocol.SILENCE_MAX)) {
                    current.close();
                } else if (current != null && !current.volumes().equals(volumes)) {
                    reconnect("the set of volumes has changed");
                } else if (volumes.stream().anyMatch(Volume::hasGrown)) {
                    reconnect("a volume has grown");
                }
                fence.openIfUnused();
                reporter.updateIfConnected();
            }
        } catch (InterruptedException _) {
            // The process is exiting.
        }
    }

    private void maintain() {
        volumes.forEach(volume -> volume.startMaintenance(outgoing));
    }

    private void recordGuests() {
        devices.forEach((volume, device) -> volume.guests.update(clients.apply(device)));
        if (fence.reason() != null) {
            volumes.forEach(volume -> volume.guests.takeNewProblem().ifPresent(LOG::warn));
        }
    }

    /// Runs periodic work that may block on a slow disk.
    private void repeat(Duration interval, Runnable work) {
        try {
            while (!Time.await(closing, interval)) {
                work.run();
            }
        } catch (InterruptedException _) {
            // The process is exiting.
        }
    }
}
