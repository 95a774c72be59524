package dev.lockstep.repagent.agent;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.open.OptionReader;
import dev.lockstep.block.open.Options;
import dev.lockstep.block.overlay.BufferStore;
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
import dev.lockstep.repagent.agent.AgentStatus.State;
import java.io.IOException;
import java.nio.channels.SocketChannel;
import java.nio.file.Path;
import java.time.Duration;
import java.time.InstantSource;
import java.util.List;
import java.util.Objects;
import java.util.Optional;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import java.util.function.Function;
import org.jspecify.annotations.Nullable;

/// Protects the disks of a machine: whatever is written to them, a hub has it a moment later.
///
/// ```java
/// try (Agent agent = Agent.start(AgentOptions.of("vm1", hub, null, null, false), clock)) {
///     BlockDevice disk = agent.protect("V1", new Gate(image), Path.of("a.raw.repagent"));
///     ... serve disk, and close it ...
/// }
/// ```
public final class Agent implements DiskAgent {

    private static final Duration CONNECT_PATIENCE = Duration.ofSeconds(10);

    /// Between two attempts to reach the hub, of which each takes twice as long as the last.
    private static final long PAUSE_MILLIS_MIN = 250;

    private static final long PAUSE_MILLIS_MAX = 8000;

    /// How long who closes a disk waits for the hub to have everything.
    private static final long LAST_WRITES_NANOS = TimeUnit.SECONDS.toNanos(5);

    /// How old the newest moment is that a hub has which is behind.
    private static final long BEHIND_MILLIS = 10_000;

    /// How often logs are tidied, and bad sectors tried again.
    private static final long CARE_SECONDS = 10;

    private final AgentOptions options;
    private final InstantSource clock;
    private final List<Volume> volumes = new CopyOnWriteArrayList<>();
    private final SendQueue outgoing;
    private final @Nullable FreezeHook hook;
    private final CountDownLatch closing = new CountDownLatch(1);
    private volatile @Nullable HubSession session;

    /// Where moments keep old bytes: beside the first log.
    private volatile BufferStore buffers = BufferStore.inMemory();

    /// Why there is no connection; empty while there is one.
    private volatile String problem = "not connected yet";

    private final long pauseMillisMin;

    /// Why the agent itself is ending the current connection, or null.
    private volatile @Nullable String plannedDisconnect;

    private final StateReporter reporter = new StateReporter(this::progress);

    private Agent(AgentOptions options, InstantSource clock, long queueBytes, long pauseMillisMin) {
        this.options = options;
        this.clock = clock;
        this.pauseMillisMin = pauseMillisMin;
        outgoing = new SendQueue(clock, queueBytes);
        Path program = options.freezeHook();
        hook = program == null ? null : new FreezeHook(program);
    }

    /// Starts what `--object repagent` defines: `name`, the machine's; `hub`, its address;
    /// `tls-creds` and `tls-hostname`; `insecure=on` where nothing protects what goes to another
    /// host; `freeze-hook`, a program.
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
                        options.truth("insecure", false)),
                InstantSource.system());
    }

    /// An agent without disks yet, which calls the hub once it has some.
    public static Agent start(AgentOptions options, InstantSource clock) {
        Agent agent = of(options, clock);
        agent.begin();
        return agent;
    }

    /// An agent that calls nobody before [#begin], for who has several disks to open first.
    public static Agent of(AgentOptions options, InstantSource clock) {
        long memory = Runtime.getRuntime().maxMemory() / 2;
        return new Agent(options, clock, Math.min(SendQueue.LIMIT_BYTES, memory), PAUSE_MILLIS_MIN);
    }

    /// Calls the hub, as often as it takes.
    public void begin() {
        Thread.ofVirtual().name("repagent").start(this::keepConnected);
        Thread.ofVirtual().name("repagent-pulse").start(this::beat);
        Thread.ofVirtual().name("repagent-care").start(this::careForDisks);
    }

    /// The same with a queue of another length, and another first pause between connections.
    static Agent start(AgentOptions options, InstantSource clock, long queueBytes, long pauseMillisMin) {
        Agent agent = new Agent(options, clock, queueBytes, pauseMillisMin);
        agent.begin();
        return agent;
    }

    @Override
    public BlockDevice protect(String volume, Gate disk, Path log) throws BlockException {
        return protect(volume, disk, log, false);
    }

    /// The same for a disk that may have been changed without its agent: then the hub compares all
    /// of it.
    public BlockDevice protect(String volume, Gate disk, Path log, boolean changed) throws BlockException {
        if (!Protocol.NAME.matcher(volume).matches()) {
            throw invalid("the volume's name '%s' is not 1 to 64 of letters, digits, '.', '_' and '-'", volume);
        }
        if (volumes.stream().anyMatch(other -> other.name.equals(volume))) {
            throw invalid("there is another volume '%s' of this machine", volume);
        }
        if (disk.size() % Protocol.SECTOR_BYTES != 0) {
            throw invalid("%s does not end with a sector of 512 bytes", disk.description());
        }
        // On reconnecting, the hub starts a new generation, which voids a bitmap file that could not be deleted.
        Volume added = new Volume(volume, disk, log, this::hangUp);
        if (changed && !added.returning) {
            added.compareAll(outgoing);
        }
        if (volumes.isEmpty()) {
            buffers = BufferStore.inFolder(log.toAbsolutePath().resolveSibling(""));
        }
        volumes.add(added);
        // A recovery point must cover all volumes of the machine.
        reconnect("volume '%s' was added".formatted(volume));
        return new ProtectedDisk(this, added, outgoing);
    }

    private static BlockException invalid(String sentence, String what) {
        return new BlockException(Kind.INVALID, sentence.formatted(what));
    }

    @Override
    public void sendEventsTo(QmpServer monitor) {
        reporter.sendEventsTo(monitor);
    }

    @Override
    public Options status() {
        return progress().options();
    }

    /// How far the hub is.
    public AgentStatus progress() {
        long stale = volumes.stream().mapToLong(Volume::staleBytes).sum();
        String why = problem;
        Optional<String> unreadable = volumes.stream()
                .map(Volume::problem)
                .filter(text -> !text.isEmpty())
                .findFirst();
        long behind = outgoing.behindMillis();
        State inTouch = State.PROTECTED;
        if (volumes.stream().anyMatch(volume -> volume.returning)) {
            inTouch = State.RETURNING;
        } else if (stale > 0 || volumes.stream().anyMatch(Volume::isResized)) {
            inTouch = State.SYNCHRONISING;
        } else if (behind > BEHIND_MILLIS) {
            inTouch = State.BEHIND;
        }
        return new AgentStatus(
                options.machine(),
                options.hub().toString(),
                why.isEmpty() ? inTouch : State.AWAY,
                why.isEmpty() ? unreadable.orElse("") : why,
                behind,
                outgoing.waitingBytes(),
                stale,
                volumes.stream().map(volume -> volume.name).toList());
    }

    /// Leaves the hub. Disks that are still open go on, and remember what it lacks.
    @Override
    public void close() {
        closing.countDown();
        hangUp();
        awaitThaw();
    }

    private void awaitThaw() {
        if (hook != null) {
            hook.awaitThaw();
        }
    }

    /// The disks that it protects.
    List<Volume> volumes() {
        return volumes;
    }

    /// Nobody uses a disk any more.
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
        volume.maintain(outgoing, true);
        volumes.remove(volume);
        plannedDisconnect = "volume '%s' was closed".formatted(volume.name);
        HubSession last = session;
        if (last != null && volumes.isEmpty()) {
            if (whole) {
                outgoing.tell(new AgentShutdown());
                last.awaitEnd(LAST_WRITES_NANOS);
            }
            last.close();
        }
        if (volumes.isEmpty()) {
            awaitThaw();
        }
        volume.closeLog();
    }

    /// Ends the connection as part of a planned operation. The next one is made soon.
    private void reconnect(String reason) {
        if (session != null) {
            plannedDisconnect = reason;
            hangUp();
        }
    }

    /// Ends the connection; the next one is made soon.
    void hangUp() {
        HubSession current = session;
        if (current != null) {
            current.close();
        }
    }

    private void keepConnected() {
        try {
            long pause = pauseMillisMin;
            List<Volume> before = List.of();
            while (!closing.await(pause, TimeUnit.MILLISECONDS)) {
                // Disks are opened one after another, and a moment of some is none of the machine.
                List<Volume> present = List.copyOf(volumes);
                boolean fresh = present.isEmpty() || !present.equals(before) || converse(present);
                pause = fresh ? pauseMillisMin : Math.min(2 * pause, PAUSE_MILLIS_MAX);
                before = present;
            }
        } catch (InterruptedException _) {
            // Nobody interrupts it but the end of the process.
        }
    }

    /// Connects, and serves the hub as long as that lasts.
    ///
    /// @return whether the hub accepted the agent, so that the next attempt need not back off
    private boolean converse(List<Volume> present) {
        boolean greeted = false;
        try (HubSession now = connect(present)) {
            plannedDisconnect = null;
            session = now;
            if (closing.getCount() == 0 || !present.equals(volumes)) {
                return false;
            }
            now.greet(options.machine());
            greeted = true;
            problem = "";
            reporter.update(false);
            now.run();
            disconnected("the failback has completed; reconnecting", true);
        } catch (IOException | RuntimeException | OutOfMemoryError e) {
            String planned = plannedDisconnect;
            disconnected(
                    planned != null ? planned : Objects.requireNonNullElse(e.getMessage(), "the connection was closed"),
                    planned != null);
            greeted &= !(e instanceof HubSession.RefusedException);
        } finally {
            session = null;
            plannedDisconnect = null;
        }
        return greeted;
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
        SocketChannel socket = Dialer.DEFAULT.connect(options.hub(), CONNECT_PATIENCE);
        boolean done = false;
        try (Deadline _ = Deadline.closing(CONNECT_PATIENCE, socket)) {
            MessageChannel channel = new MessageChannel(
                    options.tls() == null
                            ? socket
                            : TlsChannel.handshake(socket, options.tls().newEngine(options.hub())));
            Rounds rounds = new Rounds(present, outgoing, buffers, clock);
            done = true;
            return new HubSession(channel, present, outgoing, rounds, hook);
        } finally {
            if (!done) {
                socket.close();
            }
        }
    }

    /// Gives the hub a point each second, and looks after the connection.
    private void beat() {
        try {
            while (!closing.await(Protocol.HEARTBEAT.toMillis(), TimeUnit.MILLISECONDS)) {
                outgoing.point("", false);
                HubSession current = session;
                if (current != null && current.isSilentFor(Protocol.SILENCE_MAX)) {
                    current.close();
                } else if (current != null && !current.volumes().equals(volumes)) {
                    reconnect("the set of volumes has changed");
                } else if (volumes.stream().anyMatch(Volume::hasGrown)) {
                    reconnect("a volume has grown");
                }
                reporter.updateIfConnected();
            }
        } catch (InterruptedException _) {
            // Nobody interrupts it but the end of the process.
        }
    }

    /// Does what may wait for a slow disk.
    private void careForDisks() {
        try {
            while (!closing.await(CARE_SECONDS, TimeUnit.SECONDS)) {
                for (Volume volume : volumes) {
                    volume.maintain(outgoing, false);
                }
            }
        } catch (InterruptedException _) {
            // Nobody interrupts it but the end of the process.
        }
    }
}
