package dev.lockstep.it;

import static dev.lockstep.it.CsiNode.BLOCK;
import static dev.lockstep.it.CsiNode.EMPTY;
import static dev.lockstep.it.CsiNode.FILES;
import static dev.lockstep.it.CsiNode.capability;
import static dev.lockstep.it.CsiNode.volume;
import static io.grpc.Status.Code.ABORTED;
import static io.grpc.Status.Code.ALREADY_EXISTS;
import static io.grpc.Status.Code.FAILED_PRECONDITION;
import static io.grpc.Status.Code.INVALID_ARGUMENT;
import static io.grpc.Status.Code.NOT_FOUND;
import static io.grpc.Status.Code.OUT_OF_RANGE;
import static io.grpc.Status.Code.RESOURCE_EXHAUSTED;
import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.google.protobuf.MessageLite;
import dev.lockstep.block.NeedsRoot;
import dev.lockstep.csi.wire.Csi;
import dev.lockstep.csi.wire.Csi.VolumeCapability.Mode;
import io.grpc.Status;
import io.grpc.StatusRuntimeException;
import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.MethodOrderer;
import org.junit.jupiter.api.Order;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.TestInstance;
import org.junit.jupiter.api.TestMethodOrder;
import org.junit.jupiter.api.extension.RegisterExtension;
import org.junit.jupiter.api.io.TempDir;

/// The CSI drivers of two hosts of a real cluster: the specification's status codes, and the volumes' data. Each call
/// that succeeds is sent twice.
@NeedsRoot
@TestInstance(TestInstance.Lifecycle.PER_CLASS)
@TestMethodOrder(MethodOrderer.OrderAnnotation.class)
@SuppressWarnings("NullAway.Init")
class CsiIT {
    private static final String CREATE = "Controller/CreateVolume";
    private static final String DELETE = "Controller/DeleteVolume";
    private static final String CLAIM = "Controller/ControllerPublishVolume";
    private static final String RELEASE = "Controller/ControllerUnpublishVolume";
    private static final String STAGE = "Node/NodeStageVolume";
    private static final String UNSTAGE = "Node/NodeUnstageVolume";
    private static final String PUBLISH = "Node/NodePublishVolume";
    private static final String UNPUBLISH = "Node/NodeUnpublishVolume";
    private static final String STATS = "Node/NodeGetVolumeStats";
    private static final Csi.VolumeCapability XFS = capability(Mode.SINGLE_NODE_MULTI_WRITER, "xfs");

    private ProcessCluster cluster;
    private CsiNode alpha;
    private CsiNode bravo;

    @RegisterExtension
    final Stages stages = new Stages(() -> System.out.println(alpha.logs() + bravo.logs() + cluster));

    @BeforeAll
    void start(@TempDir Path temporary) throws IOException {
        cluster = new ProcessCluster(temporary);
        CsiNode.setUp(cluster);
        alpha = new CsiNode(temporary, cluster, "alpha");
        bravo = new CsiNode(temporary, cluster, "bravo");
        alpha.startDriver();
        bravo.startDriver();
    }

    @AfterAll
    void stop() throws IOException {
        try (ProcessCluster _ = cluster;
                CsiNode _ = alpha) {
            bravo.close();
        }
    }

    private void assertFails(Status.Code code, String method, MessageLite.Builder request) {
        Status status = assertThrows(StatusRuntimeException.class, () -> alpha.send(method, request, EMPTY), method)
                .getStatus();
        assertEquals(code, status.getCode(), () -> method + ": " + status);
    }

    private static Csi.Id.Builder id(String id) {
        return Csi.Id.newBuilder().setId(id);
    }

    private static Csi.StageRequest.Builder staging(String id, Csi.VolumeCapability capability) {
        return Csi.StageRequest.newBuilder()
                .setVolumeId(id)
                .setStagingTargetPath("/run/" + id)
                .setVolumeCapability(capability);
    }

    private static Csi.PublishRequest.Builder target(String id, String path, Csi.VolumeCapability capability) {
        return Csi.PublishRequest.newBuilder()
                .setVolumeId(id)
                .setStagingTargetPath("/run/" + id)
                .setTargetPath(path)
                .setVolumeCapability(capability);
    }

    private static Csi.PathRequest.Builder at(String id, String path) {
        return Csi.PathRequest.newBuilder().setVolumeId(id).setPath(path);
    }

    /// Makes a volume appear at /run/pod.
    private static void attach(CsiNode node, String id, Csi.VolumeCapability capability) {
        node.call(CLAIM, node.claim(id));
        node.run("mkdir -p /run/" + id);
        node.call(STAGE, staging(id, capability));
        node.call(PUBLISH, target(id, "/run/pod", capability));
    }

    private static void detach(CsiNode node, String id) {
        node.call(UNPUBLISH, at(id, "/run/pod"));
        node.call(UNSTAGE, at(id, "/run/" + id));
        node.call(RELEASE, node.claim(id));
        node.run("test ! -e /run/pod; rmdir /run/" + id);
    }

    private void expand(String id, long mebibytes) {
        Csi.CapacityRange range =
                Csi.CapacityRange.newBuilder().setRequiredBytes(mebibytes << 20).build();
        Csi.NodeExpandRequest.Builder onNode = Csi.NodeExpandRequest.newBuilder()
                .setVolumeId(id)
                .setVolumePath("/run/pod")
                .setCapacityRange(range);
        assertFails(OUT_OF_RANGE, "Node/NodeExpandVolume", onNode);
        assertTrue(bravo.call(
                        "Controller/ControllerExpandVolume",
                        Csi.ExpandRequest.newBuilder().setVolumeId(id).setCapacityRange(range),
                        Csi.ExpandResponse.getDefaultInstance())
                .getNodeExpansionRequired());
        assertEquals(
                mebibytes << 20,
                alpha.call("Node/NodeExpandVolume", onNode, Csi.Int64Value.getDefaultInstance())
                        .getValue());
    }

    private long totalMebibytes(String id) {
        return alpha.send(STATS, at(id, "/run/pod"), Csi.VolumeStats.getDefaultInstance())
                        .getUsage(0)
                        .getTotal()
                >> 20;
    }

    private Csi.CapacityResponse capacity(String replicas) {
        return alpha.send(
                "Controller/GetCapacity",
                Csi.CapacityRequest.newBuilder().putParameters("replicas", replicas),
                Csi.CapacityResponse.getDefaultInstance());
    }

    @Test
    @Order(1)
    void incomplete_and_impossible_requests_get_the_specified_codes() throws IOException {
        // The driver does not declare the secrets, which are a map in field 3.
        byte[] secrets = "\032\016\012\010password\022\002pw".getBytes(StandardCharsets.US_ASCII);
        alpha.call(RELEASE, id("absent").mergeFrom(secrets));
        for (String method : List.of(
                CREATE,
                DELETE,
                CLAIM,
                RELEASE,
                STAGE,
                UNSTAGE,
                PUBLISH,
                UNPUBLISH,
                STATS,
                "Node/NodeExpandVolume",
                "Controller/ValidateVolumeCapabilities",
                "Controller/ControllerExpandVolume",
                "Controller/CreateSnapshot",
                "Controller/DeleteSnapshot")) {
            assertFails(INVALID_ARGUMENT, method, EMPTY.toBuilder());
        }
        for (Mode mode :
                List.of(Mode.MULTI_NODE_MULTI_WRITER, Mode.MULTI_NODE_SINGLE_WRITER, Mode.MULTI_NODE_READER_ONLY)) {
            assertFails(INVALID_ARGUMENT, CREATE, volume("v", 8, capability(mode, "")));
        }
        assertFails(INVALID_ARGUMENT, CREATE, volume("v", 8, capability(Mode.SINGLE_NODE_WRITER, "vfat")));
        Map.of("replicas", "6", "replica", "2", "iops", "1", "bandwidth", "fast")
                .forEach((key, value) -> assertFails(
                        INVALID_ARGUMENT, CREATE, volume("v", 8, FILES).putParameters(key, value)));
        assertFails(RESOURCE_EXHAUSTED, CREATE, volume("v", 8, FILES).putParameters("replicas", "4"));
        assertFails(RESOURCE_EXHAUSTED, CREATE, volume("v", 1L << 36, FILES));
        assertFails(
                OUT_OF_RANGE,
                CREATE,
                volume("v", 8, XFS)
                        .setCapacityRange(Csi.CapacityRange.newBuilder().setLimitBytes(8 << 20)));
        assertEquals(0, capacity("4").getAvailableCapacity());
        assertTrue(capacity("1").getAvailableCapacity() > 2 * capacity("3").getAvailableCapacity());
        for (String absent : List.of("absent", "absent@x", "../\0 ü")) {
            alpha.call(DELETE, id(absent));
            alpha.call("Controller/DeleteSnapshot", id(absent));
            alpha.call(RELEASE, alpha.claim(absent));
            alpha.call(UNSTAGE, at(absent, "/run/none"));
            alpha.call(UNPUBLISH, at(absent, "/run/none"));
            assertFails(NOT_FOUND, CLAIM, alpha.claim(absent));
            assertFails(NOT_FOUND, STAGE, staging(absent, FILES).setStagingTargetPath("/run/none"));
            assertFails(NOT_FOUND, STATS, at(absent, "some/path"));
            Csi.ContentSource.Builder source = Csi.ContentSource.newBuilder();
            assertFails(NOT_FOUND, CREATE, volume("v", 8, FILES).setVolumeContentSource(source.setVolume(id(absent))));
            assertFails(
                    NOT_FOUND, CREATE, volume("v", 8, FILES).setVolumeContentSource(source.setSnapshot(id(absent))));
        }
        assertFails(
                ABORTED, "Controller/ListVolumes", Csi.ListRequest.newBuilder().setStartingToken("invalid"));
    }

    @Test
    @Order(2)
    void simultaneous_calls_on_two_drivers_create_one_volume_for_each_name() throws Exception {
        List<String> names = List.of("plain", "ü/ @".repeat(25) + "1", "ü/ @".repeat(25) + "2");
        List<Callable<String>> calls = new ArrayList<>();
        for (String name : names) {
            for (CsiNode node : List.of(alpha, alpha, bravo)) {
                calls.add(() -> node.create(volume(name, 8, BLOCK)
                        .putAllParameters(Map.of("replicas", "2", "iops", "500", "bandwidth", "10Mi"))));
            }
        }
        List<String> created;
        try (ExecutorService threads = Executors.newVirtualThreadPerTaskExecutor()) {
            created = threads.invokeAll(calls).stream()
                    .map(Future::resultNow)
                    .distinct()
                    .sorted()
                    .toList();
        }
        assertEquals(names.size(), created.size());
        assertEquals(
                "{\"iops\":500,\"bytesPerSecond\":10485760}",
                cluster.status("alpha").path("volumes").path(0).path("limits").toString());
        assertFails(ALREADY_EXISTS, CREATE, volume("plain", 8, BLOCK));
        assertFails(
                ALREADY_EXISTS,
                CREATE,
                volume("plain", 9, BLOCK).putAllParameters(Map.of("iops", "500", "bandwidth", "10M")));
        Csi.ValidateRequest.Builder validate =
                Csi.ValidateRequest.newBuilder().setVolumeId("csi-plain").addVolumeCapabilities(FILES);
        String method = "Controller/ValidateVolumeCapabilities";
        assertTrue(alpha.call(method, validate, Csi.ValidateResponse.getDefaultInstance())
                .hasConfirmed());
        validate.addVolumeCapabilities(capability(Mode.MULTI_NODE_MULTI_WRITER, ""));
        assertFalse(alpha.call(method, validate, Csi.ValidateResponse.getDefaultInstance())
                .hasConfirmed());
        // A deletion between two pages skips nothing.
        Csi.ListRequest.Builder list = Csi.ListRequest.newBuilder().setMaxEntries(1);
        for (String expected : created) {
            Csi.VolumeList page = alpha.call("Controller/ListVolumes", list, Csi.VolumeList.getDefaultInstance());
            assertEquals(expected, page.getEntries(0).getVolume().getVolumeId());
            list.setStartingToken(page.getNextToken());
            alpha.call(DELETE, id(expected));
        }
        assertEquals("", list.getStartingToken());
    }

    @Test
    @Order(3)
    void a_block_device_is_published_writable_or_read_only_and_grows() {
        String id = alpha.create(volume("block", 8, BLOCK));
        assertFails(FAILED_PRECONDITION, STAGE, staging(id, BLOCK));
        assertFails(NOT_FOUND, CLAIM, alpha.claim(id).setNodeId("zulu"));
        attach(alpha, id, BLOCK);
        alpha.run("test -b /run/pod; echo raw | dd of=/run/pod conv=fsync");
        assertTrue(alpha.attempt("lockstep volume unmap " + id).errors().contains("still in use"));
        assertFails(ALREADY_EXISTS, STAGE, staging(id, FILES));
        assertFails(FAILED_PRECONDITION, UNSTAGE, at(id, "/run/" + id));
        assertFails(
                FAILED_PRECONDITION, PUBLISH, target(id, "/run/reader", BLOCK).setReadonly(true));
        assertFails(
                OUT_OF_RANGE,
                "Controller/ControllerExpandVolume",
                Csi.ExpandRequest.newBuilder()
                        .setVolumeId(id)
                        .setCapacityRange(Csi.CapacityRange.newBuilder().setRequiredBytes(1L << 46)));
        expand(id, 16);
        assertEquals(16, totalMebibytes(id));
        alpha.call(UNPUBLISH, at(id, "/run/pod"));
        alpha.call(PUBLISH, target(id, "/run/pod", BLOCK).setReadonly(true));
        assertNotEquals(0, alpha.attempt("echo new | dd of=/run/pod conv=fsync").exit());
        assertEquals("raw", alpha.run("head -n 1 /run/pod"));
        // The kubelet has such a mount for each pod.
        alpha.run("touch /run/map; mount --bind /run/pod /run/map; mount -o remount,bind,rw /run/map");
        alpha.call(PUBLISH, target(id, "/run/reader", BLOCK).setReadonly(true));
        // The target of an earlier volume whose device had this number looks the same.
        alpha.call(UNPUBLISH, at("earlier", "/run/reader"));
        alpha.run("umount /run/map; test ! -e /run/reader");
        alpha.call(UNPUBLISH, at(id, "/run/pod"));
        // A file system that cannot be grown is still usable.
        alpha.call(PUBLISH, target(id, "/run/pod", BLOCK));
        alpha.run("mkfs.ext2 -q -b 4096 /run/pod");
        alpha.call(UNPUBLISH, at(id, "/run/pod"));
        assertFails(FAILED_PRECONDITION, STAGE, staging(id, XFS));
        alpha.call(UNSTAGE, at(id, "/run/" + id));
        assertFails(FAILED_PRECONDITION, STAGE, staging(id, XFS));
        attach(alpha, id, FILES);
        detach(alpha, id);
        alpha.call(DELETE, id(id));
    }

    @Test
    @Order(4)
    void a_file_system_outlasts_the_driver_and_grows() {
        String id = alpha.create(volume("db", 300, XFS));
        attach(alpha, id, XFS);
        alpha.killDriver();
        alpha.run("echo first >/run/pod/data; sync /run/pod/data");
        alpha.startDriver();
        assertFails(FAILED_PRECONDITION, CLAIM, bravo.claim(id));
        assertFails(FAILED_PRECONDITION, DELETE, id(id));
        assertFails(FAILED_PRECONDITION, STAGE, staging(id, XFS).setStagingTargetPath("/run/second"));
        alpha.call(UNSTAGE, at(id, "/run/second"));
        assertFails(ALREADY_EXISTS, PUBLISH, target(id, "/run/pod", XFS).setReadonly(true));
        assertFails(
                FAILED_PRECONDITION, PUBLISH, target(id, "/run/other", capability(Mode.SINGLE_NODE_SINGLE_WRITER, "")));
        alpha.call(RELEASE, bravo.claim(id));
        alpha.call(UNPUBLISH, at("another", "/run/pod"));
        alpha.call(PUBLISH, target(id, "/run/other", XFS).setReadonly(true));
        alpha.run("grep first /run/other/data; touch /run/pod/data; ! touch /run/other/data");
        alpha.call(UNPUBLISH, at(id, "/run/other"));
        assertFails(NOT_FOUND, STATS, at(id, "/run/other"));
        expand(id, 500);
        assertTrue(totalMebibytes(id) > 400);
    }

    @Test
    @Order(5)
    void snapshots_and_volumes_are_the_sources_of_new_volumes() {
        Csi.CreateSnapshotRequest.Builder take =
                Csi.CreateSnapshotRequest.newBuilder().setName("snap 1").setSourceVolumeId("csi-db");
        Csi.SnapshotEntry taken = alpha.call("Controller/CreateSnapshot", take, Csi.SnapshotEntry.getDefaultInstance());
        Csi.Id.Builder snapshot = id(taken.getSnapshot().getSnapshotId());
        alpha.run("echo second >/run/pod/data; sync /run/pod/data");
        Csi.ContentSource.Builder source = Csi.ContentSource.newBuilder();
        String restored = alpha.create(volume("old", 700, FILES).setVolumeContentSource(source.setSnapshot(snapshot)));
        assertFails(
                OUT_OF_RANGE,
                CREATE,
                volume("small", 8, FILES)
                        .setCapacityRange(Csi.CapacityRange.newBuilder().setLimitBytes(8 << 20))
                        .setVolumeContentSource(source));
        String clone = alpha.create(volume("new", 500, FILES).setVolumeContentSource(source.setVolume(id("csi-db"))));
        assertFails(ALREADY_EXISTS, CREATE, volume("old", 700, FILES).setVolumeContentSource(source));
        assertFails(ALREADY_EXISTS, "Controller/CreateSnapshot", take.setSourceVolumeId(clone));
        assertEquals(
                List.of(taken),
                alpha.call(
                                "Controller/ListSnapshots",
                                Csi.ListRequest.newBuilder(),
                                Csi.SnapshotList.getDefaultInstance())
                        .getEntriesList());
        Map.of(restored, "grep first data; (($(df -m --output=size . | tail -n 1) > 600))", clone, "grep second data")
                .forEach((id, check) -> {
                    attach(bravo, id, FILES);
                    bravo.run("cd /run/pod; " + check);
                    detach(bravo, id);
                    alpha.call(DELETE, id(id));
                });
        // A driver that is killed while it creates the clone leaves this snapshot.
        String leave = "lockstep snapshot create csi-db@csi.clone-$(printf %s | sha256sum | cut -c-24)";
        alpha.run(leave.formatted(clone));
        assertFails(RESOURCE_EXHAUSTED, CREATE, volume("new", 1L << 36, FILES).setVolumeContentSource(source));
        alpha.run(leave.formatted(clone));
        alpha.call(DELETE, id(clone));
        detach(alpha, "csi-db");
        assertFails(FAILED_PRECONDITION, DELETE, id("csi-db"));
        alpha.run("lockstep snapshot limit csi-db --count 1");
        take.setSourceVolumeId("csi-db").setName("snap 2");
        assertFails(RESOURCE_EXHAUSTED, "Controller/CreateSnapshot", take);
        alpha.run("lockstep volume map " + snapshot.getId());
        assertFails(FAILED_PRECONDITION, "Controller/DeleteSnapshot", snapshot);
        alpha.run("lockstep volume unmap " + snapshot.getId());
        alpha.call("Controller/DeleteSnapshot", snapshot);
        assertFalse(alpha.run("lockstep snapshot list").contains("csi-db"));
    }

    @Test
    @Order(6)
    void a_volume_is_taken_from_a_node_that_is_cut_off_and_later_returns_to_it() {
        String id = "csi-db";
        attach(bravo, id, FILES);
        bravo.run("echo third >/run/pod/data; sync /run/pod/data");
        cluster.killService("bravo");
        alpha.call(RELEASE, bravo.claim(id));
        attach(alpha, id, FILES);
        alpha.run("grep third /run/pod/data; echo fourth >/run/pod/data");
        detach(alpha, id);
        cluster.start("bravo");
        assertNotEquals(
                0, bravo.attempt("echo stale | dd of=/run/pod/data conv=fsync").exit());
        // The kubelet has missed the move, so it replaces the pod without unstaging the volume.
        await().atMost(ProcessCluster.TIMEOUT)
                .ignoreException(StatusRuntimeException.class)
                .untilAsserted(() -> alpha.call(CLAIM, bravo.claim(id)));
        bravo.call(UNPUBLISH, at(id, "/run/pod"));
        bravo.call(PUBLISH, target(id, "/run/pod", FILES));
        bravo.run("grep fourth /run/pod/data");
        detach(bravo, id);
        alpha.call(DELETE, id(id));
    }
}
