package dev.lockstep.csi;

import static dev.lockstep.csi.Rpc.rejection;
import static dev.lockstep.csi.Rpc.required;

import dev.lockstep.cluster.catalog.ClaimOwner;
import dev.lockstep.cluster.catalog.Names;
import dev.lockstep.cluster.claim.ClaimCalls;
import dev.lockstep.cluster.mount.MountHost;
import dev.lockstep.cluster.snapshot.Inventory;
import dev.lockstep.cluster.volume.VolumeCalls;
import dev.lockstep.csi.wire.Csi;
import io.grpc.ServerServiceDefinition;
import io.grpc.Status;
import java.io.IOException;
import java.util.List;
import java.util.Optional;

/// The controller service. Publishing a volume is the claim on it, which fences all other hosts.
record Controller(MountHost host) {
    private static final int CREATE_DELETE_VOLUME = 1;
    private static final int PUBLISH_UNPUBLISH_VOLUME = 2;
    private static final int LIST_VOLUMES = 3;
    private static final int GET_CAPACITY = 4;
    private static final int CREATE_DELETE_SNAPSHOT = 5;
    private static final int LIST_SNAPSHOTS = 6;
    private static final int CLONE_VOLUME = 7;
    private static final int EXPAND_VOLUME = 9;
    private static final int LIST_VOLUMES_PUBLISHED_NODES = 10;
    private static final int GET_VOLUME = 12;
    private static final int SINGLE_NODE_MULTI_WRITER = 13;

    private static final String NOT_MOUNTABLE = "the volume is read-only or belongs to a guest; use a clone of it";

    /// Begins the name of no volume.
    private static final String NO_VOLUME = "/";

    ServerServiceDefinition service() {
        Snapshots snapshots = new Snapshots(host);
        Provisioning provisioning = new Provisioning(host, snapshots);
        return new Rpc("csi.v1.Controller")
                .answer(
                        "ControllerGetCapabilities",
                        Rpc.capabilities(
                                CREATE_DELETE_VOLUME,
                                PUBLISH_UNPUBLISH_VOLUME,
                                LIST_VOLUMES,
                                GET_CAPACITY,
                                CREATE_DELETE_SNAPSHOT,
                                LIST_SNAPSHOTS,
                                CLONE_VOLUME,
                                EXPAND_VOLUME,
                                LIST_VOLUMES_PUBLISHED_NODES,
                                GET_VOLUME,
                                SINGLE_NODE_MULTI_WRITER))
                .serve("CreateVolume", Csi.CreateVolumeRequest.getDefaultInstance(), provisioning::create)
                .serve("DeleteVolume", Csi.Id.getDefaultInstance(), provisioning::delete)
                .serve("ControllerPublishVolume", Csi.ClaimRequest.getDefaultInstance(), this::publish)
                .serve("ControllerUnpublishVolume", Csi.ReleaseRequest.getDefaultInstance(), this::unpublish)
                .serve("ValidateVolumeCapabilities", Csi.ValidateRequest.getDefaultInstance(), this::validate)
                .serve("ListVolumes", Csi.ListRequest.getDefaultInstance(), this::list)
                .serve(
                        "ControllerGetVolume",
                        Csi.Id.getDefaultInstance(),
                        it -> describe(Volumes.require(host, required("volume_id", it.getId()))))
                .serve("GetCapacity", Csi.CapacityRequest.getDefaultInstance(), this::capacity)
                .serve("ControllerExpandVolume", Csi.ExpandRequest.getDefaultInstance(), this::expand)
                .serve("CreateSnapshot", Csi.CreateSnapshotRequest.getDefaultInstance(), snapshots::create)
                .serve("DeleteSnapshot", Csi.Id.getDefaultInstance(), snapshots::delete)
                .serve("ListSnapshots", Csi.ListRequest.getDefaultInstance(), snapshots::list)
                .build();
    }

    static boolean isOurs(Csi.Topology topology) {
        return Driver.TOPOLOGY
                .getSegmentsMap()
                .entrySet()
                .containsAll(topology.getSegmentsMap().entrySet());
    }

    private Csi.Empty publish(Csi.ClaimRequest request) throws IOException, InterruptedException {
        String id = required("volume_id", request.getVolumeId());
        String node = required("node_id", request.getNodeId());
        Access.require(List.of(request.getVolumeCapability()), Status.INVALID_ARGUMENT);
        return Rpc.inTurn(Ids.withoutSource(id), () -> {
            Inventory cluster = Volumes.read(host, id);
            Inventory.Volume volume = Volumes.require(cluster, id);
            if (!cluster.roomBytes().containsKey(node)) {
                throw rejection(
                        Status.NOT_FOUND,
                        "the cluster has no host %s; see `lockstep cluster status`".formatted(Names.quote(node)));
            }
            if (!volume.mountable()) {
                throw rejection(Status.FAILED_PRECONDITION, NOT_MOUNTABLE);
            }
            if (volume.holder() != null && !Volumes.publishedNode(volume).equals(Optional.of(node))) {
                throw rejection(Status.FAILED_PRECONDITION, Volumes.describeHolder(volume));
            }
            var _ = host.call(ClaimCalls.CLAIM, new ClaimCalls.Claim(id, node, false, ClaimOwner.ORCHESTRATOR));
            return Rpc.EMPTY;
        });
    }

    /// The orchestrator has either unstaged the volume or given up on the node, so the release is forced.
    private Csi.Empty unpublish(Csi.ReleaseRequest request) throws IOException, InterruptedException {
        String id = required("volume_id", request.getVolumeId());
        return Rpc.inTurn(Ids.withoutSource(id), () -> {
            Optional<Inventory.Volume> volume = Volumes.find(host, id);
            String holder = volume.flatMap(Volumes::publishedNode).orElse(null);
            if (holder != null && List.of("", holder).contains(request.getNodeId())) {
                var _ = host.call(
                        ClaimCalls.RELEASE, new ClaimCalls.Release(id, holder, true, ClaimOwner.ORCHESTRATOR));
            }
            return Rpc.EMPTY;
        });
    }

    private Csi.ValidateResponse validate(Csi.ValidateRequest request) throws IOException, InterruptedException {
        String id = required("volume_id", request.getVolumeId());
        Optional<String> obstacle = Access.obstacle(request.getVolumeCapabilitiesList());
        Inventory.Volume volume = Volumes.require(host, id);
        Parameters parameters = Parameters.parse(request.getParametersMap());
        if (!volume.mountable()) {
            obstacle = Optional.of(NOT_MOUNTABLE);
        } else if (volume.sizeBytes() < Access.minimumBytes(request.getVolumeCapabilitiesList())) {
            obstacle = Optional.of("the volume is too small for that file system");
        } else if (!parameters.hasReplicasOf(volume)
                || (request.getParametersCount() > 0 && !parameters.hasLimitsOf(volume))
                || request.getChangeableParametersCount() > 0) {
            obstacle = Optional.of("the volume has other parameters; see `lockstep volume status %s`".formatted(id));
        }
        return obstacle.isPresent()
                ? Csi.ValidateResponse.newBuilder().setMessage(obstacle.get()).build()
                : Csi.ValidateResponse.newBuilder()
                        .setConfirmed(Csi.ValidateResponse.Confirmed.newBuilder()
                                .putAllVolumeContext(request.getVolumeContextMap())
                                .addAllVolumeCapabilities(request.getVolumeCapabilitiesList())
                                .putAllParameters(request.getParametersMap()))
                        .build();
    }

    private Csi.VolumeList list(Csi.ListRequest request) throws IOException, InterruptedException {
        Volumes.Page<Inventory.Volume> page = Volumes.page(
                Volumes.read(host, "").volumes().stream()
                        .filter(it -> it.mountable() && !it.creating())
                        .toList(),
                Inventory.Volume::name,
                request);
        Csi.VolumeList.Builder list = Csi.VolumeList.newBuilder().setNextToken(page.nextToken());
        page.entries().forEach(it -> list.addEntries(describe(it)));
        return list.build();
    }

    private static Csi.VolumeEntry describe(Inventory.Volume volume) {
        return Csi.VolumeEntry.newBuilder()
                .setVolume(Volumes.describe(volume))
                .setStatus(Csi.VolumeEntry.Status.newBuilder()
                        .addAllPublishedNodeIds(
                                Volumes.publishedNode(volume).stream().toList()))
                .build();
    }

    private Csi.CapacityResponse capacity(Csi.CapacityRequest request) throws IOException, InterruptedException {
        Parameters parameters = Parameters.parse(request.getParametersMap());
        // The provisioner of Kubernetes sends a capability without a mode.
        List<Csi.VolumeCapability> capabilities = request.getVolumeCapabilitiesList().stream()
                .filter(it -> it.getAccessMode().getMode() != Csi.VolumeCapability.Mode.UNKNOWN)
                .toList();
        if (!isOurs(request.getAccessibleTopology())
                || (!capabilities.isEmpty() && Access.obstacle(capabilities).isPresent())) {
            return Csi.CapacityResponse.getDefaultInstance();
        }
        Inventory cluster = Volumes.read(host, NO_VOLUME, parameters);
        return Csi.CapacityResponse.newBuilder()
                .setAvailableCapacity(parameters.availableBytes(cluster))
                .setMaximumVolumeSize(Csi.Int64Value.newBuilder().setValue(parameters.largestBytes(cluster)))
                .build();
    }

    private Csi.ExpandResponse expand(Csi.ExpandRequest request) throws IOException, InterruptedException {
        String id = required("volume_id", request.getVolumeId());
        Csi.CapacityRange range = request.getCapacityRange();
        if (range.getRequiredBytes() == 0 && range.getLimitBytes() == 0) {
            throw rejection(Status.INVALID_ARGUMENT, "the request lacks the field capacity_range");
        }
        if (request.hasVolumeCapability()) {
            Access.require(List.of(request.getVolumeCapability()), Status.INVALID_ARGUMENT);
        }
        return Rpc.inTurn(Ids.withoutSource(id), () -> {
            long size = Volumes.require(host, id).sizeBytes();
            if (size < range.getRequiredBytes()) {
                size = Access.size(range, size, size);
            }
            // With the recorded size, this waits for a resize that an earlier call has begun.
            return Csi.ExpandResponse.newBuilder()
                    .setCapacityBytes(resize(id, size))
                    .setNodeExpansionRequired(true)
                    .build();
        });
    }

    /// Kubernetes repeats a size that has failed with `UNAVAILABLE`, even after the user has requested a smaller one.
    private long resize(String id, long size) throws IOException, InterruptedException {
        try {
            return host.call(VolumeCalls.RESIZE, new VolumeCalls.Resize(id, size))
                    .sizeBytes();
        } catch (IOException e) {
            Inventory cluster = Volumes.read(host, id);
            long growth = size - Volumes.require(cluster, id).sizeBytes();
            try (var client = host.service().run()) {
                if (client.volume(id).members().stream()
                        .anyMatch(it -> cluster.eventualRoomBytes().getOrDefault(it.host(), 0L) < growth)) {
                    throw rejection(Status.OUT_OF_RANGE, String.valueOf(e.getMessage()));
                }
            }
            throw e;
        }
    }
}
