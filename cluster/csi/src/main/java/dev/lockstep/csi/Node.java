package dev.lockstep.csi;

import static dev.lockstep.csi.Rpc.rejection;
import static dev.lockstep.csi.Rpc.required;

import dev.lockstep.cluster.call.Call;
import dev.lockstep.cluster.call.Connection;
import dev.lockstep.cluster.catalog.ClaimOwner;
import dev.lockstep.cluster.catalog.Names;
import dev.lockstep.cluster.claim.ClaimCalls;
import dev.lockstep.cluster.mount.FileSystem;
import dev.lockstep.cluster.mount.MountCalls;
import dev.lockstep.cluster.mount.MountCalls.Attachment;
import dev.lockstep.cluster.mount.MountHost;
import dev.lockstep.cluster.mount.MountPoint;
import dev.lockstep.cluster.volume.VolumeCalls;
import dev.lockstep.csi.wire.Csi;
import dev.lockstep.csi.wire.Csi.VolumeCapability.Mode;
import dev.lockstep.runtime.Task;
import dev.lockstep.unix.MountTable;
import io.grpc.ServerServiceDefinition;
import io.grpc.Status;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.LinkOption;
import java.nio.file.Path;
import java.util.List;
import java.util.Optional;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// The node service. The mount server stages a volume, and a bind mount of its directory or its device publishes it.
record Node(MountHost host) {
    private static final Logger LOG = LoggerFactory.getLogger("lockstep.csi");
    private static final int STAGE_UNSTAGE_VOLUME = 1;
    private static final int GET_VOLUME_STATS = 2;
    private static final int EXPAND_VOLUME = 3;
    private static final int VOLUME_CONDITION = 4;
    private static final int SINGLE_NODE_MULTI_WRITER = 5;

    ServerServiceDefinition service() {
        return new Rpc("csi.v1.Node")
                .answer(
                        "NodeGetCapabilities",
                        Rpc.capabilities(
                                STAGE_UNSTAGE_VOLUME,
                                GET_VOLUME_STATS,
                                EXPAND_VOLUME,
                                VOLUME_CONDITION,
                                SINGLE_NODE_MULTI_WRITER))
                .answer(
                        "NodeGetInfo",
                        Csi.NodeInfo.newBuilder()
                                .setNodeId(host.name())
                                .setAccessibleTopology(Driver.TOPOLOGY)
                                .build())
                .serve("NodeStageVolume", Csi.StageRequest.getDefaultInstance(), this::stage)
                .serve("NodeUnstageVolume", Csi.PathRequest.getDefaultInstance(), this::unstage)
                .serve("NodePublishVolume", Csi.PublishRequest.getDefaultInstance(), this::publish)
                .serve("NodeUnpublishVolume", Csi.PathRequest.getDefaultInstance(), this::unpublish)
                .serve("NodeGetVolumeStats", Csi.PathRequest.getDefaultInstance(), this::stats)
                .serve("NodeExpandVolume", Csi.NodeExpandRequest.getDefaultInstance(), this::expand)
                .build();
    }

    /// The controller has its own turns, so that it can take a volume from a node call that hangs.
    private static Csi.Empty inTurn(String id, Task.Action action) throws IOException, InterruptedException {
        return Rpc.inTurn("the device of " + id, () -> {
            action.run();
            return Rpc.EMPTY;
        });
    }

    /// Returns a path as the mount table shows it, without touching what is mounted there.
    private static Path resolve(String field, String text) throws IOException {
        Path path = Path.of(required(field, text).replace('\0', '?')).normalize();
        Path parent = path.getParent();
        if (!path.isAbsolute() || parent == null || text.indexOf('\0') >= 0) {
            throw rejection(Status.INVALID_ARGUMENT, "%s must be an absolute path".formatted(field));
        }
        return Files.exists(parent) ? parent.toRealPath().resolve(path.getFileName()) : path;
    }

    private static MountPoint mountPoint(Path path) {
        return new MountPoint(path, ClaimOwner.ORCHESTRATOR);
    }

    private <A extends Record, R> R call(Call<A, R> call, A arguments) throws IOException, InterruptedException {
        try (Connection server = host.connect()) {
            return server.call(call, arguments);
        }
    }

    /// An ID that is a path or a snapshot must not select another mapping, and none selects the operator's.
    private Optional<Attachment> findVolume(String id) throws IOException, InterruptedException {
        return MountCalls.isVolume(id)
                ? host.find(id).filter(it -> it.owner() != ClaimOwner.OPERATOR)
                : Optional.empty();
    }

    private Csi.Empty stage(Csi.StageRequest request) throws IOException, InterruptedException {
        String id = required("volume_id", request.getVolumeId());
        Path staging = resolve("staging_target_path", request.getStagingTargetPath());
        Access.require(List.of(request.getVolumeCapability()), Status.FAILED_PRECONDITION);
        return inTurn(id, () -> {
            Device _ = stage(id, staging, request.getVolumeCapability());
            // The volume may be larger than its source, or have grown while it was not staged.
            if (MountTable.top(staging).filter(it -> !it.readOnly()).isPresent()) {
                try {
                    var _ = host.call(ClaimCalls.GROW, new VolumeCalls.Named(id));
                } catch (IOException e) {
                    // The workload needs its data more than the space. NodeExpandVolume reports the failure.
                    LOG.warn("{} is staged, but its file system may not fill it: {}", id, e.getMessage());
                }
            }
        });
    }

    /// Stages a volume unless it is staged. A failed device or file system that no workload has any more is replaced.
    private Device stage(String id, Path staging, Csi.VolumeCapability capability)
            throws IOException, InterruptedException {
        Attachment present = findVolume(id).orElse(null);
        if (present != null && present.failure() != null) {
            detach(present, staging);
            present = null;
        }
        if (present != null) {
            requireCompatible(new Device(present.device()), staging, capability);
        } else if (!Volumes.publishedNode(Volumes.require(host, id)).equals(Optional.of(host.name()))) {
            throw rejection(
                    Status.FAILED_PRECONDITION,
                    "the volume %s is not published on %s; publish it there first".formatted(id, host.name()));
        }
        Csi.VolumeCapability.MountVolume mount = capability.getMount();
        MountCalls.Attach request = capability.hasBlock()
                ? new MountCalls.Attach(id, null, null, null, false, true)
                : new MountCalls.Attach(
                        id,
                        staging.toString(),
                        mount.getFsType().isEmpty() ? MountCalls.ANY_FILE_SYSTEM : mount.getFsType(),
                        mount.getMountFlagsCount() == 0 ? null : String.join(",", mount.getMountFlagsList()),
                        false,
                        true);
        try {
            return new Device(call(MountCalls.ATTACH, request).device());
        } catch (IOException e) {
            if (hasOtherFileSystem(id, mount.getFsType(), present != null)) {
                throw rejection(
                        Status.FAILED_PRECONDITION,
                        "the volume %s has another file system than %s; request that one, or none"
                                .formatted(id, mount.getFsType()));
            }
            throw e;
        }
    }

    /// Examines a volume that could not be mounted.
    ///
    /// @param wanted empty for any
    /// @param staysMapped whether it was mapped before
    private boolean hasOtherFileSystem(String id, String wanted, boolean staysMapped)
            throws IOException, InterruptedException {
        if (wanted.isEmpty()) {
            return false;
        }
        Attachment mapped = call(MountCalls.ATTACH, new MountCalls.Attach(id, null, null, null, false, true));
        try {
            String type = new FileSystem(mapped.device()).type();
            return !type.isEmpty() && !type.equals(wanted);
        } finally {
            if (!staysMapped) {
                var _ = call(MountCalls.DETACH, new MountCalls.Detach(id, false, false));
            }
        }
    }

    private static void requireCompatible(Device device, Path staging, Csi.VolumeCapability capability)
            throws IOException {
        String type = capability.getMount().getFsType();
        List<MountTable.Entry> mounts = device.mounts();
        for (MountTable.Entry mount : mounts) {
            if (mount.showsNode() != capability.hasBlock()
                    || (!type.isEmpty() && !type.equals(mount.type()))
                    || (capability.hasMount()
                            && mount.path().equals(staging.toString())
                            && mount.readOnly() != isMountedReadOnly(capability))) {
                throw rejection(
                        Status.ALREADY_EXISTS,
                        "the volume is in use on %s with another capability; unstage it first".formatted(mount.path()));
            }
        }
        // Each of two staging paths would keep the other from being unstaged.
        if (capability.hasMount()
                && !mounts.isEmpty()
                && mounts.stream().noneMatch(it -> it.path().equals(staging.toString()))) {
            String path = mounts.getFirst().path();
            throw rejection(
                    Status.FAILED_PRECONDITION,
                    "the volume is already mounted on %s; stop the workload that uses it".formatted(path));
        }
    }

    private static boolean isMountedReadOnly(Csi.VolumeCapability capability) {
        List<String> flags = List.of(
                String.join(",", capability.getMount().getMountFlagsList()).split(","));
        return flags.lastIndexOf("ro") > flags.lastIndexOf("rw");
    }

    private Csi.Empty unstage(Csi.PathRequest request) throws IOException, InterruptedException {
        String id = required("volume_id", request.getVolumeId());
        Path staging = resolve("staging_target_path", request.getPath());
        return inTurn(id, () -> {
            Attachment present = findVolume(id).orElse(null);
            // A file system that is mounted only elsewhere is not staged here.
            if (present != null
                    && (present.directories().isEmpty() || present.directories().contains(staging.toString()))) {
                detach(present, staging);
            }
            mountPoint(staging).release();
        });
    }

    /// A mount of a device's node must not outlast the device, whose number the next volume receives.
    private void detach(Attachment present, Path staging) throws IOException, InterruptedException {
        List<MountTable.Entry> others = new Device(present.device()).mountsBesides(staging);
        if (!others.isEmpty()) {
            throw rejection(
                    Status.FAILED_PRECONDITION,
                    "the volume %s%s is still published on %s; stop the workload that uses it"
                            .formatted(
                                    present.source(),
                                    present.failure() == null
                                            ? ""
                                            : ", whose file system or device has failed because %s,"
                                                    .formatted(present.failure()),
                                    others.getFirst().path()));
        }
        var _ = call(MountCalls.DETACH, new MountCalls.Detach(present.source(), true, false));
    }

    private Csi.Empty publish(Csi.PublishRequest request) throws IOException, InterruptedException {
        String id = required("volume_id", request.getVolumeId());
        Path target = resolve("target_path", request.getTargetPath());
        Csi.VolumeCapability capability = request.getVolumeCapability();
        Access.require(List.of(capability), Status.FAILED_PRECONDITION);
        if (request.getStagingTargetPath().isEmpty()) {
            throw rejection(Status.FAILED_PRECONDITION, "the request lacks the field staging_target_path");
        }
        Path staging = resolve("staging_target_path", request.getStagingTargetPath());
        Mode mode = capability.getAccessMode().getMode();
        boolean readOnly =
                request.getReadonly() || mode == Mode.SINGLE_NODE_READER_ONLY || isMountedReadOnly(capability);
        return inTurn(id, () -> {
            // The kubelet does not stage a volume again for a pod that replaces one with a failed device.
            Device device = stage(id, staging, capability);
            MountTable.Entry present = MountTable.top(target).orElse(null);
            if (present != null) {
                if (!present.devicePath().equals(device.path()) || present.readOnly() != readOnly) {
                    throw rejection(
                            Status.ALREADY_EXISTS,
                            "%s has another volume, or another access to this one; unpublish that first"
                                    .formatted(target));
                }
                return;
            }
            for (MountTable.Entry other : device.mountsBesides(staging)) {
                if (mode != Mode.SINGLE_NODE_MULTI_WRITER
                        || (capability.hasBlock() && device.isReadOnly() != readOnly)) {
                    throw rejection(
                            Status.FAILED_PRECONDITION,
                            "the volume %s is published on %s, and cannot be shared with this access; unpublish it first"
                                    .formatted(id, other.path()));
                }
            }
            if (capability.hasBlock()) {
                device.setReadOnly(readOnly);
                if (Files.notExists(target)) {
                    Files.createFile(target);
                }
            } else {
                Files.createDirectories(target);
            }
            mountPoint(target)
                    .cover(() ->
                            Device.bind(capability.hasBlock() ? Path.of(device.path()) : staging, target, readOnly));
        });
    }

    /// It needs neither the cluster nor the volume.
    private Csi.Empty unpublish(Csi.PathRequest request) throws IOException, InterruptedException {
        String id = required("volume_id", request.getVolumeId());
        Path target = resolve("target_path", request.getPath());
        return inTurn(id, () -> {
            MountTable.Entry mount = MountTable.top(target).orElse(null);
            if (mount != null) {
                // The node of a device that was removed by hand may now lead to another volume, and must go.
                Optional<Attachment> owner = mount.showsNode() ? Optional.empty() : host.find(mount.devicePath());
                if (owner.filter(it -> !it.source().equals(id) || it.owner() == ClaimOwner.OPERATOR)
                        .isPresent()) {
                    return;
                }
                FileSystem.unmountPath(mount, false);
            }
            mountPoint(target).release();
            // What the driver has created is empty.
            if (Files.isRegularFile(target, LinkOption.NOFOLLOW_LINKS) && Files.size(target) > 0) {
                throw new IOException("cannot remove %s: the file has data; move it away".formatted(target));
            }
            Files.deleteIfExists(target);
        });
    }

    /// Returns a volume that is staged or published on a path.
    private Attachment require(String id, String path, String stagingPath) throws IOException, InterruptedException {
        required("volume_path", path);
        Attachment present = findVolume(required("volume_id", id)).orElse(null);
        if (present != null && path.startsWith("/") && !present.device().isEmpty()) {
            boolean isThere = MountTable.top(resolve("volume_path", path))
                    .map(it -> it.devicePath().equals(present.device()))
                    .orElse(present.directories().isEmpty() && path.equals(stagingPath));
            if (isThere) {
                return present;
            }
        }
        throw rejection(
                Status.NOT_FOUND,
                "the volume %s is neither staged nor published on %s".formatted(Names.quote(id), Names.quote(path)));
    }

    private Csi.VolumeStats stats(Csi.PathRequest request) throws IOException, InterruptedException {
        String id = required("volume_id", request.getVolumeId());
        String path = request.getPath();
        if (path.startsWith("/") && mountPoint(resolve("volume_path", path)).lacksVolume()) {
            return abnormal("the volume is no longer mounted on " + path);
        }
        Attachment present = require(id, path, request.getStagingTargetPath());
        if (present.failure() != null) {
            return abnormal("the file system or the device has failed, because " + present.failure());
        }
        Csi.VolumeStats.Builder stats = present.directories().isEmpty()
                ? Csi.VolumeStats.newBuilder()
                        .addUsage(Csi.VolumeStats.Usage.newBuilder()
                                .setUnit(Csi.VolumeStats.Unit.BYTES)
                                .setTotal(new Device(present.device()).sizeBytes()))
                : Device.usage(Path.of(path)).toBuilder();
        return stats.setVolumeCondition(Csi.VolumeStats.Condition.newBuilder().setMessage("no failure is known"))
                .build();
    }

    /// The kubelet discards a response without a usage, and with it the condition.
    private static Csi.VolumeStats abnormal(String cause) {
        return Csi.VolumeStats.newBuilder()
                .addUsage(Csi.VolumeStats.Usage.newBuilder().setUnit(Csi.VolumeStats.Unit.BYTES))
                .setVolumeCondition(Csi.VolumeStats.Condition.newBuilder()
                        .setAbnormal(true)
                        .setMessage(cause + "; delete all pods or tasks that use the volume"))
                .build();
    }

    private Csi.Int64Value expand(Csi.NodeExpandRequest request) throws IOException, InterruptedException {
        Attachment present = require(request.getVolumeId(), request.getVolumePath(), request.getStagingTargetPath());
        var _ = host.call(ClaimCalls.GROW, new VolumeCalls.Named(present.source()));
        long size = new Device(present.device()).sizeBytes();
        if (size < request.getCapacityRange().getRequiredBytes()) {
            throw rejection(
                    Status.OUT_OF_RANGE,
                    "the volume %s has only %d bytes; expand it through the controller first"
                            .formatted(present.source(), size));
        }
        return Csi.Int64Value.newBuilder().setValue(size).build();
    }
}
