package dev.lockstep.cluster.mount;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.Extent;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.overlay.BufferOverlay;
import dev.lockstep.block.overlay.BufferStore;
import dev.lockstep.block.overlay.ByteBudget;
import dev.lockstep.cluster.catalog.RecordJson;
import dev.lockstep.cluster.catalog.VolumeClaim;
import dev.lockstep.cluster.claim.ClaimedDisk;
import dev.lockstep.cluster.snapshot.SnapshotCalls;
import dev.lockstep.cluster.snapshot.SnapshotName;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.nbd.client.RemoteOptions;
import dev.lockstep.unix.MountTable;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardCopyOption;
import java.time.Duration;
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
    private static final int CHUNK_BYTES = 1 << 20;
    private static final int SECTOR_BYTES = 512;
    private static final int XFS_MAGIC = 0x58465342;
    private static final int XFS_IN_PROGRESS_OFFSET = 126;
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
    private KernelExports.@Nullable Served served;

    Mapping(Path stateFile, State state) {
        this.stateFile = stateFile;
        this.state = state;
    }

    State state() {
        return state;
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

    void recordDirectory(Path directory) throws IOException {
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
                    BufferStore.inDirectory(Path.of("/var/tmp")).create("lockstep-journal", remote.size()),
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
                .orElseThrow(() -> new IOException(
                        "there is no such snapshot; see `lockstep snapshot list %s`".formatted(name.subject())));
    }

    void createDevice(KernelExports exports) throws IOException, InterruptedException {
        served = exports.serve(Objects.requireNonNull(overlay == null ? disk : overlay), fuseFile());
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
        String failure = failure();
        if (failure != null) {
            throw new IOException("its device has failed, because %s; run `lockstep volume unmount %s` first"
                    .formatted(failure, state.source()));
        }
        return new FileSystem(Objects.requireNonNull(state.node()).path());
    }

    /// Returns why the device's requests fail; null if they do not.
    @Nullable
    String failure() throws IOException {
        if (state.node() == null) {
            return null;
        }
        return node().isEmpty()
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
                failure());
    }

    /// Whether the device rejects writes, and therefore the replay of a journal.
    boolean isReadOnly() {
        return state.claim().isEmpty() && overlay == null;
    }

    /// Whether the whole source reads as zeroes.
    boolean isEmpty() throws IOException, InterruptedException {
        // A program that has the device open may have written to its cache.
        node().orElseThrow().requireUnused();
        BlockDevice source = Objects.requireNonNull(disk);
        ByteBuffer chunk = ByteBuffer.allocate(CHUNK_BYTES);
        ByteBuffer zeroes = ByteBuffer.allocate(CHUNK_BYTES);
        for (long at = 0; at < source.size(); ) {
            for (Extent extent : source.extents(at, source.size() - at)) {
                for (; extent.kind() == Extent.Kind.DATA && at < extent.end(); at += CHUNK_BYTES) {
                    int length = (int) Math.min(CHUNK_BYTES, extent.end() - at);
                    source.read(at, chunk.clear().limit(length));
                    if (!chunk.rewind().equals(zeroes.limit(length))) {
                        return false;
                    }
                }
                at = extent.end();
            }
        }
        return true;
    }

    /// Whether the source has the superblock that `mkfs.xfs` writes first, and replaces when it has finished.
    boolean hasUnfinishedXfs() throws IOException {
        ByteBuffer superblock = ByteBuffer.allocate(SECTOR_BYTES);
        Objects.requireNonNull(disk).read(0, superblock);
        return superblock.getInt(0) == XFS_MAGIC && superblock.get(XFS_IN_PROGRESS_OFFSET) != 0;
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

    /// Flushes and removes the device, unless it is in use.
    void remove() throws IOException, InterruptedException {
        Optional<DeviceNode> node = node();
        if (node.isPresent()) {
            node.get().requireUnused();
        }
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
        Files.deleteIfExists(stateFile);
    }
}
