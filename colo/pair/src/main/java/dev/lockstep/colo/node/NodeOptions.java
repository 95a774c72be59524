package dev.lockstep.colo.node;

import static dev.lockstep.colo.node.NodeOptionRules.required;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.encryption.EncryptionKey;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.journal.SpaceGuard;
import dev.lockstep.block.overlay.BufferStore;
import dev.lockstep.colo.Disks;
import dev.lockstep.colo.PairTls;
import dev.lockstep.colo.SecondaryOptions.Buffers;
import dev.lockstep.colo.arbiter.ArbiterOptions;
import dev.lockstep.colo.integrity.NodeChecksums;
import dev.lockstep.colo.link.Peer;
import dev.lockstep.colo.machine.Checkpoints;
import dev.lockstep.colo.machine.Member;
import dev.lockstep.colo.machine.MemberSettings;
import dev.lockstep.colo.machine.Mode;
import dev.lockstep.colo.machine.ModeChoice;
import dev.lockstep.colo.machine.OnFullBuffers;
import dev.lockstep.colo.machine.OnPeerLoss;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.colo.machine.Settings;
import dev.lockstep.colo.machine.SyncMode;
import dev.lockstep.colo.machine.Timing;
import dev.lockstep.colo.primary.PairScrub;
import dev.lockstep.colo.protocol.KeyTag;
import dev.lockstep.colo.secondary.SecondaryExecutor;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.scrub.ScrubSettings;
import java.nio.file.Path;
import java.time.Duration;
import java.util.EnumMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.function.Consumer;
import java.util.function.UnaryOperator;
import org.jspecify.annotations.Nullable;

/// The configuration of a [ReplicaNode]. It is immutable, and valid once it has been built.
///
/// ```java
/// NodeOptions options = NodeOptions.builder("vm1", Disks.lone(Path.of("vm1.raw"), "raw"))
///         .export(Address.parse("unix:vm1.sock"))
///         .listen(Address.parse("127.0.0.1:10809"))
///         .monitor(Address.parse("127.0.0.1:4444"))
///         .peer(Address.parse("127.0.0.2:10809"), Address.parse("127.0.0.2:4444"))
///         .build();
/// ```
///
/// Each method of [Builder] corresponds to the option of `lockstep colo node` with the same name.
public final class NodeOptions {
    /// The default time for which client requests wait while no node can serve them.
    public static final Duration CLIENT_TIMEOUT_DEFAULT = Duration.ofMinutes(2);

    /// The default I/O time-out, which is shorter than the 30 s disk time-out of a Linux guest.
    public static final Duration IO_TIMEOUT_DEFAULT = Duration.ofSeconds(10);

    /// The default time-out of a hook.
    public static final Duration HOOK_TIMEOUT_DEFAULT = Duration.ofMinutes(1);

    private static final Duration FENCE_DELAY_DEFAULT = Duration.ofSeconds(10);

    final String name;
    final Disks disks;
    final Optional<Role> role;
    final Address export;
    final Address monitor;
    final @Nullable Address listen;
    final @Nullable Peer peer;
    final Path state;
    final SecondaryExecutor.BufferSettings buffers;
    final SyncMode sync;
    final boolean force;
    final @Nullable ArbiterOptions arbiter;
    final Duration fenceDelay;
    final @Nullable Path keepDiverged;
    final PairTls tls;
    final @Nullable EncryptionKey key;
    final KeyTag keyTag;
    final Duration ioTimeout;
    final long resyncRate;
    final Duration clearInterval;
    final PairScrub.Settings scrub;
    final long clientTimeoutNanos;
    final boolean primaryFollowsWriter;
    final Map<Role, String> hooks;
    final Duration hookTimeout;
    final UnaryOperator<BlockDevice> diskFilter;
    final ImageLayer imageLayer;
    final SpaceGuard snapshotSpace;
    final Settings settings;

    private NodeOptions(Builder given) {
        name = given.name;
        disks = given.disks;
        role = given.role;
        export = required(given.export, "--export");
        monitor = required(given.monitor, "--monitor");
        listen = role.equals(Optional.of(Role.PRIMARY)) ? null : required(given.listen, "--listen");
        tls = given.tls;
        key = given.key;
        keyTag = KeyTag.of(key);
        peer = role.equals(Optional.of(Role.SECONDARY)) || given.members.self().isPresent()
                ? null
                : new Peer(required(given.peerTarget, "--peer"), required(given.peerMonitor, "--peer-monitor"), tls);
        state = given.state != null
                ? given.state
                : required(disks.defaultState(), "--state, for a disk that is not a regular file,");
        long limit = given.bufferLimit.orElse(given.buffers == null ? 0 : given.buffers.defaultLimitBytes());
        buffers = new SecondaryExecutor.BufferSettings(given.buffers, limit, given.bufferDecorator);
        sync = given.sync;
        force = given.force;
        arbiter = given.arbiter;
        keepDiverged = given.keepDiverged;
        ioTimeout = given.ioTimeout;
        resyncRate = given.resyncRate;
        clearInterval = given.clearInterval;
        scrub = given.scrub;
        primaryFollowsWriter = given.primaryFollowsWriter;
        hooks = Map.copyOf(given.hooks);
        hookTimeout = given.hookTimeout;
        diskFilter = given.diskFilter;
        imageLayer = given.imageLayer;
        snapshotSpace = given.snapshotSpace;
        settings = settings(given);
        // A supervised guest ends with its node, so there is nothing to spare.
        fenceDelay = given.fenceDelay.orElse(settings.supervised() ? Duration.ZERO : FENCE_DELAY_DEFAULT);
        check(
                given.fenceDelay.isEmpty() || (arbiter != null && arbiter.fence() != null),
                "--fence-delay needs --fence");
        boolean expires = settings.negotiates()
                && !settings.supervised()
                && settings.onPeerLoss(settings.mode().mode()) == OnPeerLoss.CONTINUE;
        clientTimeoutNanos = given.clientTimeout
                .map(Duration::toNanos)
                .orElse(expires ? CLIENT_TIMEOUT_DEFAULT.toNanos() : Long.MAX_VALUE);
        given.nameCheck.accept(name);
        NodeOptionRules.checkAddresses(this, given.insecure || tls.isOn());
        NodeOptionRules.checkCombinations(this, given);
        check(given.members.self().isEmpty() || given.peerTarget == null, "--member and --peer exclude each other");
        NodeOptionRules.checkMembership(this);
    }

    /// Begins the options of a node that chooses its role itself, as `lockstep colo node` does.
    ///
    /// @param name the pair's name, which is also the name of the export of a single disk
    public static Builder builder(String name, Disks disks) {
        return new Builder(name, disks);
    }

    /// Returns the configured members; none for a pair.
    List<Member> members() {
        return settings.members().self().isPresent() ? settings.members().members() : List.of();
    }

    static void check(boolean valid, String message) {
        if (!valid) {
            throw new IllegalArgumentException(message);
        }
    }

    private Settings settings(Builder given) {
        boolean automatic = given.checkpointEvery.isPresent() || given.mode == Mode.CHECKPOINT;
        OnFullBuffers onFull = given.onFullBuffers.orElse(automatic ? OnFullBuffers.CHECKPOINT : OnFullBuffers.END);
        Checkpoints checkpoints = new Checkpoints(given.checkpointEvery, onFull);
        ModeChoice mode;
        if (given.mode != null) {
            mode = new ModeChoice(given.mode, ModeChoice.Source.EXPLICIT);
        } else if (!checkpoints.equals(Checkpoints.WHEN_ASKED)) {
            mode = new ModeChoice(Mode.CHECKPOINT, ModeChoice.Source.INFERRED);
        } else if (listen == null) {
            mode = new ModeChoice(Mode.COLO, ModeChoice.Source.PEER);
        } else {
            mode = new ModeChoice(Mode.SYNC, ModeChoice.Source.INFERRED);
        }
        Settings.Buffers kind = given.buffers == null
                ? Settings.Buffers.NONE
                : given.buffers.outlivesProcess() ? Settings.Buffers.DURABLE : Settings.Buffers.VOLATILE;
        return new Settings(
                mode,
                given.onPeerLoss,
                role.isEmpty() || given.autoResync,
                role.isEmpty(),
                ioTimeout.toNanos(),
                given.heartbeatTimeout.toNanos(),
                kind,
                checkpoints,
                arbiter != null,
                given.supervised,
                NodeOptionRules.memberSettings(this, given.members, given.minReplicas));
    }

    /// Collects the options of a node.
    public static final class Builder {
        private final String name;
        private final Disks disks;
        private final Map<Role, String> hooks = new EnumMap<>(Role.class);
        private Optional<Role> role = Optional.empty();
        private @Nullable Mode mode;
        private @Nullable Address export;
        private @Nullable Address monitor;
        private @Nullable Address listen;
        private @Nullable NbdUri peerTarget;
        private @Nullable Address peerMonitor;
        private @Nullable Path state;
        private @Nullable EncryptionKey key;

        @Nullable
        Buffers buffers;

        Optional<Long> bufferLimit = Optional.empty();
        Optional<Duration> checkpointEvery = Optional.empty();
        Optional<OnFullBuffers> onFullBuffers = Optional.empty();
        private OnPeerLoss onPeerLoss = OnPeerLoss.WAIT;
        private SyncMode sync = SyncMode.UNSPECIFIED;
        private MemberSettings members = MemberSettings.NONE;
        private int minReplicas;
        private boolean autoResync;
        private long resyncRate;
        private Duration clearInterval = Duration.ofSeconds(20);
        private PairScrub.Settings scrub = new PairScrub.Settings(ScrubSettings.MONTHLY, true);
        private Duration ioTimeout = IO_TIMEOUT_DEFAULT;
        Duration heartbeatTimeout = Duration.ofNanos(Timing.HEARTBEAT_TIMEOUT_NANOS);
        private Optional<Duration> clientTimeout = Optional.empty();
        private Duration hookTimeout = HOOK_TIMEOUT_DEFAULT;
        private boolean primaryFollowsWriter;
        private Optional<Duration> fenceDelay = Optional.empty();
        private @Nullable ArbiterOptions arbiter;
        private @Nullable Path keepDiverged;
        private boolean force;
        private boolean supervised;
        private boolean insecure;
        private Consumer<String> nameCheck = NodeOptionRules::checkName;
        private PairTls tls = PairTls.NONE;
        private UnaryOperator<BlockDevice> diskFilter = UnaryOperator.identity();
        private ImageLayer imageLayer = ImageLayer.NONE;
        private SpaceGuard snapshotSpace = SpaceGuard.NONE;
        private UnaryOperator<BufferStore> bufferDecorator = UnaryOperator.identity();

        private Builder(String name, Disks disks) {
            this.name = name;
            this.disks = disks;
        }

        /// Accepts the names that the volumes of a [NodeHost] can have.
        Builder hosted() {
            nameCheck = NodeOptionRules::checkVolumeName;
            return this;
        }

        /// Gives the node a fixed role at its start, as `colo primary` and `colo secondary` do.
        public Builder role(Role role) {
            this.role = Optional.of(role);
            return this;
        }

        /// Sets the mode. The default is `CHECKPOINT` if the node takes checkpoints by itself, and otherwise `SYNC`.
        public Builder mode(Mode mode) {
            this.mode = mode;
            return this;
        }

        /// Sets the address at which clients connect. Required.
        public Builder export(Address export) {
            this.export = export;
            return this;
        }

        /// Sets the address of the QMP monitor. Required.
        public Builder monitor(Address monitor) {
            this.monitor = monitor;
            return this;
        }

        /// Sets the address that receives replicated and forwarded requests. Required unless the role is primary.
        public Builder listen(Address listen) {
            this.listen = listen;
            return this;
        }

        /// Sets the state file. By default it is beside the first disk.
        public Builder state(Path state) {
            this.state = state;
            return this;
        }

        /// Sets where the checkpoint buffers are kept. By default there are none.
        public Builder buffers(Buffers buffers) {
            this.buffers = buffers;
            return this;
        }

        /// Sets how many bytes the buffers may hold.
        public Builder bufferLimit(long bufferLimit) {
            this.bufferLimit = Optional.of(bufferLimit);
            return this;
        }

        /// Sets the longest time between two checkpoints.
        public Builder checkpointEvery(Duration checkpointEvery) {
            this.checkpointEvery = Optional.of(checkpointEvery);
            return this;
        }

        /// Sets what the primary does when the secondary's buffers fill.
        public Builder onFullBuffers(OnFullBuffers onFullBuffers) {
            this.onFullBuffers = Optional.of(onFullBuffers);
            return this;
        }

        /// Sets what the primary does with writes when it loses the secondary. The default is [OnPeerLoss#WAIT].
        public Builder onPeerLoss(OnPeerLoss onPeerLoss) {
            this.onPeerLoss = onPeerLoss;
            return this;
        }

        /// Sets how a node with the role primary makes the two disks equal at its start.
        public Builder sync(SyncMode sync) {
            this.sync = sync;
            return this;
        }

        /// Sets whether a node with a fixed role resynchronises a lost secondary automatically.
        public Builder autoResync(boolean autoResync) {
            this.autoResync = autoResync;
            return this;
        }

        /// Sets how long the peer or the local disk may leave a request unanswered. The default is 10 s.
        public Builder ioTimeout(Duration ioTimeout) {
            this.ioTimeout = ioTimeout;
            return this;
        }

        /// Limits a resync to this many bytes per second. The default is 0, for no limit.
        public Builder resyncRate(long bytesPerSecond) {
            this.resyncRate = bytesPerSecond;
            return this;
        }

        /// Sets how often and how fast the primary compares and repairs the copies. The default is monthly.
        public Builder scrub(ScrubSettings schedule) {
            scrub = new PairScrub.Settings(schedule, true);
            return this;
        }

        /// Sets the pause between two scrubs, in whole seconds, and lets them only report a copy that is outvoted.
        public Builder verifyEvery(Duration pause) {
            if (!pause.isPositive()) {
                throw new IllegalArgumentException("--verify-every must be positive");
            }
            long seconds = Math.clamp(pause.toSeconds(), 1, ScrubSettings.INTERVAL_MAX.toSeconds());
            scrub = new PairScrub.Settings(
                    new ScrubSettings(seconds, scrub.schedule().bytesPerSecond()), false);
            return this;
        }

        /// Sets how often idle regions of the write-intent bitmap are cleared.
        Builder clearInterval(Duration clearInterval) {
            this.clearInterval = clearInterval;
            return this;
        }

        /// Sets how long the peer may be silent. The default is 1 s.
        public Builder heartbeatTimeout(Duration heartbeatTimeout) {
            this.heartbeatTimeout = heartbeatTimeout;
            return this;
        }

        /// Sets how long requests wait while no node can serve them.
        public Builder clientTimeout(Duration clientTimeout) {
            this.clientTimeout = Optional.of(clientTimeout);
            return this;
        }

        /// Sets how long a hook may run.
        public Builder hookTimeout(Duration hookTimeout) {
            this.hookTimeout = hookTimeout;
            return this;
        }

        /// Sets whether the primary role moves to this node when one of its clients begins to write.
        public Builder primaryFollowsWriter(boolean primaryFollowsWriter) {
            this.primaryFollowsWriter = primaryFollowsWriter;
            return this;
        }

        /// Sets how long the fence command waits for a restart of the primary's node, while its host responds.
        public Builder fenceDelay(Duration fenceDelay) {
            this.fenceDelay = Optional.of(fenceDelay);
            return this;
        }

        /// Sets the arbiter, which enables automatic failover.
        public Builder arbiter(@Nullable ArbiterOptions arbiter) {
            this.arbiter = arbiter;
            return this;
        }

        /// Sets a directory for the writes that only this disk has, before a resync overwrites them.
        public Builder keepDiverged(@Nullable Path keepDiverged) {
            this.keepDiverged = keepDiverged;
            return this;
        }

        /// Sets the key that encrypts the disks; null for none.
        public Builder key(@Nullable EncryptionKey key) {
            this.key = key;
            return this;
        }

        /// Sets whether the node starts even if a newer disk may be overwritten.
        public Builder force(boolean force) {
            this.force = force;
            return this;
        }

        /// Sets whether addresses that other hosts can reach are allowed without TLS.
        public Builder insecure(boolean insecure) {
            this.insecure = insecure;
            return this;
        }

        /// Sets the TLS credentials for all TCP connections.
        public Builder tls(PairTls tls) {
            this.tls = tls;
            return this;
        }

        /// Puts a device between the node and its disk, for example to inject faults in a test. The function is
        /// called at the start, and again after each demotion and resize.
        public Builder diskDecorator(UnaryOperator<Gate> diskDecorator) {
            return diskFilter(disk -> diskDecorator.apply(disk instanceof Gate gate ? gate : new Gate(disk)));
        }

        /// Sets a decorator that needs no gates of its own.
        Builder diskFilter(UnaryOperator<BlockDevice> diskFilter) {
            this.diskFilter = diskFilter;
            return this;
        }

        /// Puts a layer directly on the image.
        public Builder imageLayer(ImageLayer imageLayer) {
            this.imageLayer = imageLayer;
            return this;
        }

        /// Sets what limits the space of the snapshots.
        public Builder snapshotSpace(SpaceGuard snapshotSpace) {
            this.snapshotSpace = snapshotSpace;
            return this;
        }

        /// Wraps the store of volatile buffers, for example to inject faults in a test.
        public Builder bufferDecorator(UnaryOperator<BufferStore> bufferDecorator) {
            this.bufferDecorator = bufferDecorator;
            return this;
        }

        /// Sets the addresses of the peer: its `--listen` and its `--monitor`.
        public Builder peer(Address listen, Address monitor) {
            return peer(new NbdUri(listen, name), monitor);
        }

        /// Sets the addresses of the peer, with a URI whose export is the pair's name.
        public Builder peer(NbdUri target, Address monitor) {
            peerTarget = target;
            peerMonitor = monitor;
            return this;
        }

        /// Makes the node a member of a volume with a membership record, instead of one of a pair. That needs sync
        /// mode and an arbiter.
        ///
        /// @param self this node's name
        /// @param all the members, including this one. Once the volume has a record, that applies instead
        public Builder members(String self, List<Member> all) {
            members = new MemberSettings(Optional.of(self), all, 0);
            return this;
        }

        /// Sets below how many members in sync writes wait. The default is 1 for two members and 2 for more.
        public Builder minReplicas(int minReplicas) {
            check(minReplicas > 0, "--min-replicas must be at least 1");
            this.minReplicas = minReplicas;
            return this;
        }

        /// Sets a shell command that runs after the node has become the primary.
        public Builder onPromote(String command) {
            hooks.put(Role.PRIMARY, command);
            return this;
        }

        /// Sets a shell command that runs after the node has given up the primary role.
        public Builder onDemote(String command) {
            hooks.put(Role.SECONDARY, command);
            return this;
        }

        /// Makes the node the storage of a supervised virtual machine. That implies `colo` mode and, unless
        /// others were set, buffers in memory. The export must be a Unix socket.
        public Builder supervised() {
            check(
                    mode == null || mode == Mode.COLO,
                    "a virtual machine needs the mode colo; correct `mode` in the configuration file, or --mode");
            check(
                    checkpointEvery.isEmpty(),
                    "a virtual machine takes --checkpoint-interval instead of --checkpoint-every");

            supervised = true;
            mode = Mode.COLO;
            buffers = Objects.requireNonNullElseGet(buffers, Buffers.Ram::new);
            return this;
        }

        /// Returns the options.
        ///
        /// @throws IllegalArgumentException if one is missing or they contradict each other
        public NodeOptions build() {
            return new NodeOptions(this);
        }
    }

    NodeChecksums.Settings checksumSettings() {
        return new NodeChecksums.Settings(
                state,
                !settings.members().self().isEmpty(),
                force && role.equals(Optional.of(Role.PRIMARY)),
                sync == SyncMode.FULL);
    }
}
