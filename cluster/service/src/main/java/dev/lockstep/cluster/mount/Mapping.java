package dev.lockstep.cluster.mount;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.overlay.BufferOverlay;
import dev.lockstep.block.overlay.BufferStore;
import dev.lockstep.block.overlay.ByteBudget;
import dev.lockstep.block.text.ShellWords;
import dev.lockstep.cluster.catalog.ClaimOwner;
import dev.lockstep.cluster.catalog.RecordJson;
import dev.lockstep.cluster.claim.ClaimedDisk;
import dev.lockstep.cluster.snapshot.SnapshotCalls;
import dev.lockstep.cluster.snapshot.record.SnapshotName;
import dev.lockstep.cluster.volume.VolumeClaim;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.nbd.client.RemoteOptions;
import dev.lockstep.unix.MountTable;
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

/// One source on this host, from its claim to its block device. [MountServer] runs one operation on it at a time; the
/// queries and [#fail] may be called from any thread.
final class Mapping {
    private static final int OVERLAY_CLUSTER_BYTES = 64 << 10;
    private static final Duration SNAPSHOT_RECONNECT_DELAY = Duration.ofMinutes(5);

    /// What the next mount server needs to clean up after a crash.
    ///
    /// @param claim the claim's ID; empty for a read-only source
    /// @param releases whether the claim ends with the mapping
    /// @param node null until there is a device
    /// @param directories where it has been mounted, so that an unmount can be completed
    record State(
            String source,
            String claim,
            boolean releases,
            @Nullable DeviceNode node,
            Set<String> directories) {}

    private final Path stateFile;
    private volatile State state;

    /// The connection to the source; null before it is opened, and in a mapping of an earlier process.
    private volatile @Nullable BlockDevice disk;

    private @Nullable BlockDevice overlay;
    private @Nullable FormatFilter content;
    private KernelExports.@Nullable Served served;

    /// Whether the latest mount was writable.
    private volatile boolean mountedWritable;

    Mapping(Path stateFile, State state) {
        this.stateFile = stateFile;
        this.state = state;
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

    private void store(@Nullable DeviceNode node, Set<String> directories) throws IOException {
        state = new State(state.source(), state.claim(), state.releases(), node, directories);
        Files.move(
                Files.writeString(Path.of(stateFile + ".new"), RecordJson.text(state)),
                stateFile,
                StandardCopyOption.ATOMIC_MOVE);
    }

    void recordMount(Path directory, boolean writable) throws IOException {
        mountedWritable = writable;
        Set<String> directories = new TreeSet<>(state.directories());
        directories.add(directory.toString());
        store(state.node(), directories);
    }

    void openVolume(MountHost host, VolumeClaim claim) throws IOException, InterruptedException {
        ClaimedDisk claimed =
                new ClaimedDisk(claim, host.service(), MountHost.NETWORK, new Address.Unix(host.export()));
        disk = claimed;
        claimed.start();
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
                    "the export is writable, so it could change under the mount; export it read-only, or pass a volume's name");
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
        served = exports.serve(content, fuseFile());
        store(served.node(), Set.of());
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
                                    : "run `lockstep volume unmount %s`".formatted(state.source())));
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
        return disk != null && node().isEmpty()
                ? "another program has removed it"
                : switch (disk) {
                    case ClaimedDisk claimed -> claimed.failure();
                    case RemoteDevice remote -> remote.failure() == null ? null : "its connection has ended";
                    case null, default -> "the mount server was restarted";
                };
    }

    /// Fails the waiting requests and all later ones.
    void fail(String reason) {
        switch (disk) {
            case ClaimedDisk claimed -> claimed.fail(reason);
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
                null);
    }

    /// Whether the device rejects writes, and therefore the replay of a journal.
    boolean isReadOnly() {
        return state.claim().isEmpty() && overlay == null;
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
        if (disk instanceof ClaimedDisk claimed && served != null) {
            claimed.updateSize();
            long _ = served.gate().remeasure();
            served.node().resize(claimed.size());
        }
        return fileSystem.grow();
    }

    /// Flushes and removes a device that is not mounted, unless it is in use.
    void removeDevice() throws IOException, InterruptedException {
        requireUnused();
        Optional<DeviceNode> node = node();
        if (disk instanceof ClaimedDisk claimed && claimed.failure() == null) {
            claimed.flush();
        }
        if (node.isPresent()) {
            if (!state.claim().isEmpty()) {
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
        Files.deleteIfExists(stateFile);
    }
}
