package dev.lockstep.cluster.mount;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.graph.ExportIdentity;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.overlay.BufferOverlay;
import dev.lockstep.block.overlay.BufferStore;
import dev.lockstep.block.overlay.ByteBudget;
import dev.lockstep.block.text.ShellWords;
import dev.lockstep.cluster.catalog.ClaimOwner;
import dev.lockstep.cluster.catalog.Names;
import dev.lockstep.cluster.catalog.RecordJson;
import dev.lockstep.cluster.claim.ClaimedDisk;
import dev.lockstep.cluster.claim.WaitingDisk;
import dev.lockstep.cluster.snapshot.SnapshotCalls;
import dev.lockstep.cluster.snapshot.record.SnapshotName;
import dev.lockstep.colo.volume.MountName;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.nbd.client.RemoteOptions;
import dev.lockstep.runtime.Task;
import dev.lockstep.unix.MountTable;
import dev.lockstep.unix.NbdDriver;
import java.io.IOException;
import java.nio.file.DirectoryStream;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardCopyOption;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Objects;
import java.util.Optional;
import java.util.Set;
import java.util.TreeSet;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// One source on this host, from its claim to its block device. [MountServer] runs one operation on it at a time; the
/// queries and [#fail] may be called from any thread.
final class Mapping {
    private static final Logger LOG = LoggerFactory.getLogger("lockstep.mount");
    private static final int OVERLAY_CLUSTER_BYTES = 64 << 10;
    private static final Duration SNAPSHOT_RECONNECT_DELAY = Duration.ofMinutes(5);

    /// What the next mount server needs to take the device back, or to clean up, after a crash.
    ///
    /// @param claim the claim's ID; empty for a snapshot or a URI
    /// @param releases whether the claim ends with the mapping
    /// @param node null until there is a device
    /// @param directories where it has been mounted, so that an unmount can be completed
    /// @param generation the [ClaimedDisk#safeGeneration], or empty for an export; null if the device must not be
    ///     taken back
    /// @param export the URI to which an [ExportDisk] reconnects; null for any other source
    record State(
            String source,
            String claim,
            boolean releases,
            @Nullable DeviceNode node,
            Set<String> directories,
            @Nullable String generation,
            @Nullable String export) {
        boolean isWritable() {
            return !claim.isEmpty() || export != null;
        }
    }

    private final Path stateFile;

    /// Guards the state file, the changes of `state`, and the two flags after that.
    private final Object lock = new Object();

    private volatile State state;

    /// Whether [FormatFilter] has an acknowledged write only in memory.
    private boolean formatting;

    private boolean deleted;

    /// The connection to the source; null before it is opened, and if an earlier process's device is not taken back.
    private volatile @Nullable BlockDevice disk;

    private @Nullable BlockDevice overlay;
    private @Nullable FormatFilter content;
    private volatile KernelExports.@Nullable Served served;

    /// Whether the latest mount was writable.
    private volatile boolean mountedWritable;

    private Mapping(Path stateFile, State state) {
        this.stateFile = stateFile;
        this.state = state;
    }

    /// Returns a mapping that has no device yet.
    ///
    /// @param claim the claim's ID; empty if there is none
    /// @param isExport whether the source is a writable URI
    static Mapping create(Path devices, MountCalls.Attach request, String claim, boolean isExport) {
        String id = Names.randomId();
        String export = isExport ? exportOf(request, id, false).format() : null;
        boolean releases = !claim.isEmpty() && !request.claimed();
        return new Mapping(
                devices.resolve(id + ".json"),
                new State(request.source(), claim, releases, null, Set.of(), null, export));
    }

    private static NbdUri exportOf(MountCalls.Attach request, String id, boolean force) {
        NbdUri uri = NbdUri.parse(request.source());
        return request.fenced()
                ? new NbdUri(uri.address(), new MountName(uri.export(), id, force).format(), uri.tls())
                : uri;
    }

    /// Returns the mappings that another process has stored in a directory.
    static List<Mapping> load(Path devices) throws IOException {
        List<Mapping> all = new ArrayList<>();
        try (DirectoryStream<Path> files = Files.newDirectoryStream(devices, "*.json")) {
            for (Path file : files) {
                RecordJson.tryParse(Files.readString(file), State.class)
                        .ifPresent(it -> all.add(new Mapping(file, it)));
            }
        }
        return all;
    }

    State state() {
        return state;
    }

    ClaimOwner owner() {
        return state.claim().isEmpty() || state.releases() ? ClaimOwner.OPERATOR : ClaimOwner.ORCHESTRATOR;
    }

    private Path fuseFile() {
        return Path.of(stateFile + ".disk");
    }

    private Path logFile() {
        return Path.of(stateFile + ".log");
    }

    /// Returns a command on this source, in backticks.
    String command(String verb, String options) {
        String format = MountCalls.isUri(state.source()) ? "`lockstep %s %s%s`" : "`lockstep volume %s %s%s`";
        return format.formatted(verb, ShellWords.quoted(state.source()), options);
    }

    private void store(@Nullable DeviceNode node, Set<String> directories) throws IOException {
        synchronized (lock) {
            String generation = switch (formatting ? null : disk) {
                case ClaimedDisk claimed -> claimed.safeGeneration();
                case ExportDisk export when export.failure() == null -> "";
                case null, default -> null;
            };
            state = new State(
                    state.source(), state.claim(), state.releases(), node, directories, generation, state.export());
            Files.move(
                    Files.writeString(Path.of(stateFile + ".new"), RecordJson.text(state)),
                    stateFile,
                    StandardCopyOption.ATOMIC_MOVE);
        }
    }

    private void storeGeneration() {
        synchronized (lock) {
            try {
                if (state.node() != null && !deleted) {
                    store(state.node(), state.directories());
                }
            } catch (IOException e) {
                LOG.warn("cannot store the state of {} in {}: {}", state.source(), stateFile, e.getMessage());
            }
        }
    }

    private void setFormatting(boolean next) throws IOException {
        synchronized (lock) {
            formatting = next;
            store(state.node(), state.directories());
        }
    }

    /// Formats the disk atomically.
    void format(Task.Action mkfs) throws IOException, InterruptedException {
        setFormatting(true);
        try {
            content().format(mkfs);
        } finally {
            setFormatting(false);
        }
    }

    void recordMount(Path directory, boolean writable) throws IOException {
        mountedWritable = writable;
        Set<String> directories = new TreeSet<>(state.directories());
        directories.add(directory.toString());
        store(state.node(), directories);
    }

    private ClaimedDisk createDisk(MountHost host) {
        Address export = new Address.Unix(host.export());
        return new ClaimedDisk(
                state.source(), state.claim(), host.service(), MountHost.NETWORK, export, this::storeGeneration);
    }

    void openVolume(MountHost host) throws IOException, InterruptedException {
        ClaimedDisk claimed = createDisk(host);
        disk = claimed;
        claimed.start();
    }

    private ExportDisk createExportDisk(String uri, Runnable grown) throws IOException {
        return new ExportDisk(state.source(), NbdUri.parse(uri), logFile(), this::storeGeneration, grown);
    }

    /// Opens a writable URI.
    ///
    /// @param grown runs when the export has grown
    void openExport(MountCalls.Attach request, Runnable grown) throws IOException, InterruptedException {
        ExportDisk export = createExportDisk(Objects.requireNonNull(state.export()), grown);
        disk = export;
        String id = String.valueOf(stateFile.getFileName()).replace(".json", "");
        export.start(exportOf(request, id, request.force()));
    }

    /// Whether another mapping writes to the same export, under any name.
    boolean sharesExport(Mapping other) {
        ExportIdentity own = disk instanceof ExportDisk export ? export.identity() : null;
        return own != null
                && !equals(other)
                && other.disk instanceof ExportDisk export
                && own.isSame(export.identity());
    }

    /// Prepares [#takeBack] if an earlier process has left a working, writable NBD device. It changes nothing outside
    /// this object.
    ///
    /// @param grown runs when an export has grown
    void reopen(MountHost host, Runnable grown) throws IOException {
        Optional<DeviceNode> node = node().filter(DeviceNode::isNbd);
        if (node.isPresent() && state.generation() != null) {
            if (state.export() == null) {
                ClaimedDisk claimed = createDisk(host);
                claimed.inherit(state.generation(), node.get().sizeBytes());
                disk = claimed;
            } else {
                ExportDisk export = createExportDisk(state.export(), grown);
                export.inherit(node.get().sizeBytes());
                disk = export;
            }
            mountedWritable = mounts().stream().anyMatch(it -> !it.readOnly());
        }
    }

    /// Serves an earlier process's device again, or lets its requests fail. It waits for the volume without a limit.
    void takeBack(KernelExports exports) {
        if (!(disk instanceof WaitingDisk waiting)) {
            abandon("the mount server was restarted");
            return;
        }
        try {
            content = new FormatFilter(waiting);
            served = exports.serveNbd(content, Objects.requireNonNull(state.node()));
            waiting.connect();
        } catch (IOException e) {
            abandon("the mount server was restarted, and cannot take it back (%s)".formatted(e.getMessage()));
        }
    }

    /// Fails all requests, and keeps the kernel from waiting for another mount server.
    void abandon(String reason) {
        fail(reason);
        try {
            Optional<DeviceNode> node = node().filter(DeviceNode::isNbd);
            if (node.isPresent()) {
                NbdDriver.abandon(node.get().nbdIndex());
            }
        } catch (IOException e) {
            LOG.warn("cannot end the requests of {}: {}", state.source(), e.getMessage());
        }
    }

    /// Opens a snapshot or a URI.
    ///
    /// @param replaysJournal whether the device accepts writes, which go to a temporary file
    void openReadOnly(MountHost host, boolean replaysJournal) throws IOException, InterruptedException {
        // After a reconnect, a URI or a snapshot's name could lead to other data. A snapshot's ID cannot.
        BlockDevice remote = RemoteDevice.open(
                MountCalls.isUri(state.source())
                        ? RemoteOptions.of(NbdUri.parse(state.source()))
                        : RemoteOptions.of(new NbdUri(new Address.Unix(host.export()), snapshotById(host)))
                                .withReconnectDelay(SNAPSHOT_RECONNECT_DELAY));
        disk = remote;
        if (!remote.capabilities().readOnly()) {
            throw new IOException(
                    "the export is writable, so it could change under the mount; export it read-only, pass a volume's name, or mount it writable with `lockstep mount`");
        }
        if (replaysJournal) {
            overlay = new BufferOverlay(
                    state.source(),
                    Gate.readOnly(remote),
                    BufferStore.unnamedIn(Path.of("/var/tmp")).create("lockstep-journal", remote.size()),
                    OVERLAY_CLUSTER_BYTES,
                    ByteBudget.unlimited());
        }
    }

    private String snapshotById(MountHost host) throws IOException, InterruptedException {
        SnapshotName name = SnapshotName.parse(state.source());
        return Stream.of(host.call(SnapshotCalls.LIST, new SnapshotCalls.Listing(name.subject(), false)))
                .filter(it -> it.name().equals(name.name()))
                .map(it -> name.subject() + "@" + it.id())
                .findFirst()
                .orElseThrow(() -> new IOException("there is no such snapshot; see `lockstep snapshot list %s`"
                        .formatted(ShellWords.quoted(name.subject()))));
    }

    void createDevice(KernelExports exports) throws IOException, InterruptedException {
        content = new FormatFilter(Objects.requireNonNull(overlay == null ? disk : overlay));
        KernelExports.Served created = exports.serve(content, fuseFile());
        served = created;
        store(created.node(), Set.of());
    }

    /// Returns the device, unless it does not exist yet, or another program has removed it.
    Optional<DeviceNode> node() throws IOException {
        DeviceNode node = state.node();
        return node != null && node.exists() ? Optional.of(node) : Optional.empty();
    }

    List<MountTable.Entry> mounts() throws IOException {
        Optional<DeviceNode> node = node();
        return node.isEmpty() ? List.of() : new FileSystem(node.get().path()).mounts();
    }

    /// Returns the file system of a working device.
    FileSystem fileSystem() throws IOException {
        reject(deviceFailure());
        return new FileSystem(Objects.requireNonNull(state.node()).path());
    }

    /// Rejects a failed device or file system.
    void requireWorking() throws IOException {
        reject(failure());
    }

    private void reject(@Nullable String failure) throws IOException {
        if (failure != null) {
            throw new IOException("its file system or its device has failed, because %s; %s first"
                    .formatted(
                            failure,
                            owner() == ClaimOwner.ORCHESTRATOR
                                    ? "delete all pods or tasks that use it"
                                    : "run " + command("unmount", "")));
        }
    }

    /// Returns why the device or its file system has failed; null if both work.
    @Nullable
    String failure() throws IOException {
        String failure = deviceFailure();
        DeviceNode node = state.node();
        // Only the operator remounts a file system read-only on purpose.
        return failure != null || node == null
                ? failure
                : new FileSystem(node.path())
                        .failure(mountedWritable && owner() == ClaimOwner.ORCHESTRATOR)
                        .orElse(null);
    }

    private @Nullable String deviceFailure() throws IOException {
        if (state.node() == null) {
            return null;
        }
        if (served != null && (node().isEmpty() || served.isDisconnected().getAsBoolean())) {
            return "another program has removed it";
        }
        return switch (disk) {
            case WaitingDisk waiting -> waiting.failure();
            case RemoteDevice remote -> remote.failure() == null ? null : "its connection has ended";
            case null, default -> "the mount server was restarted";
        };
    }

    /// Fails the waiting requests and all later ones.
    void fail(String reason) {
        switch (disk) {
            case WaitingDisk waiting -> waiting.fail(reason);
            case RemoteDevice remote -> remote.abort(new BlockException(BlockException.Kind.IO, reason));
            case null, default -> {}
        }
    }

    MountCalls.Attachment describe() throws IOException {
        return new MountCalls.Attachment(
                state.source(),
                node().map(DeviceNode::path).orElse(""),
                mounts().stream().map(MountTable.Entry::path).toList(),
                failure(),
                owner(),
                disk instanceof WaitingDisk waiting ? waiting.obstacle() : null);
    }

    /// Whether the device rejects writes, and therefore the replay of a journal.
    boolean isReadOnly() {
        return !state.isWritable() && overlay == null;
    }

    /// Returns the disk behind the device.
    FormatFilter content() {
        return Objects.requireNonNull(content);
    }

    /// Rejects a device that has other users than its [#mounts].
    void requireUnused() throws IOException, InterruptedException {
        Optional<DeviceNode> node = node();
        if (node.isPresent()) {
            node.get().requireUnused();
        }
    }

    /// Grows the device and its file system to the volume's size, and returns whether one is mounted.
    boolean grow() throws IOException, InterruptedException {
        FileSystem fileSystem = fileSystem();
        if (disk instanceof WaitingDisk waiting && served != null) {
            waiting.updateSize();
            // Only a FUSE export has the size of its disk.
            long bytes = Math.min(waiting.size(), served.gate().remeasure());
            served.node().resize(bytes, fuseFile());
        }
        return fileSystem.grow();
    }

    /// Flushes and removes a device that is not mounted, unless it is in use.
    void removeDevice() throws IOException, InterruptedException {
        requireUnused();
        Optional<DeviceNode> node = node();
        if (disk instanceof WaitingDisk waiting && waiting.failure() == null) {
            waiting.flush();
        }
        if (node.isPresent()) {
            if (state.isWritable()) {
                node.get().clearReadOnly();
            }
            node.get().remove();
        }
        try (BlockDevice _ = overlay) {
            if (disk != null) {
                disk.close();
            }
            if (served != null) {
                served.stop().run();
            } else if (MountTable.top(fuseFile()).isPresent()) {
                Programs.run("umount", "-i", "-c", "-l", fuseFile().toString());
            }
        }
        Files.deleteIfExists(fuseFile());
    }

    /// Makes the directories writable on which it is no longer mounted.
    void releaseDirectories() throws IOException {
        for (String directory : state.directories()) {
            new MountPoint(Path.of(directory), owner()).release();
        }
    }

    void deleteState() throws IOException {
        synchronized (lock) {
            deleted = true;
            Files.deleteIfExists(stateFile);
            Files.deleteIfExists(logFile());
        }
    }
}
