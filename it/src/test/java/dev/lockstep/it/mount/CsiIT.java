package dev.lockstep.it.mount;

import static dev.lockstep.it.mount.CsiNode.BLOCK;
import static dev.lockstep.it.mount.CsiNode.EMPTY;
import static dev.lockstep.it.mount.CsiNode.FILES;
import static dev.lockstep.it.mount.CsiNode.capability;
import static dev.lockstep.it.mount.CsiNode.volume;
import static io.grpc.Status.Code.ALREADY_EXISTS;
import static io.grpc.Status.Code.FAILED_PRECONDITION;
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
import dev.lockstep.it.Peer;
import dev.lockstep.it.Stages;
import dev.lockstep.it.cluster.ProcessCluster;
import io.grpc.Status;
import io.grpc.StatusRuntimeException;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import org.jspecify.annotations.Nullable;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.MethodOrderer;
import org.junit.jupiter.api.Order;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.TestInstance;
import org.junit.jupiter.api.TestMethodOrder;
import org.junit.jupiter.api.extension.RegisterExtension;
import org.junit.jupiter.api.io.TempDir;

/// The CSI drivers of two hosts of a real cluster: the calls that need a kernel, and the volumes' data. Each call
/// that succeeds is sent twice. The cluster has one host until a test needs more.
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
    private @Nullable CsiNode bravo;
    private Path directory;
    private String join;

    @RegisterExtension
    final Stages stages =
            new Stages(() -> System.out.println(alpha.logs() + (bravo == null ? "" : bravo.logs()) + cluster));

    @BeforeAll
    void start(@TempDir Path temporary) throws IOException {
        cluster = new ProcessCluster(temporary);
        directory = temporary;
        join = CsiNode.startFirstHost(cluster);
        cluster.awaitHealthy("alpha", 1);
        alpha = new CsiNode(temporary, cluster, "alpha");
        alpha.startDriver();
    }

    private CsiNode bravo() {
        if (bravo == null) {
            try {
                CsiNode.addHosts(cluster, join);
                bravo = new CsiNode(directory, cluster, "bravo");
            } catch (IOException e) {
                throw new UncheckedIOException(e);
            }
            bravo.startDriver();
        }
        return bravo;
    }

    @AfterAll
    void stop() throws IOException {
        try (ProcessCluster _ = cluster;
                CsiNode _ = alpha) {
            if (bravo != null) {
                bravo.close();
            }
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

    /// Requests a replica on each host.
    private Csi.CreateVolumeRequest.Builder dataVolume(String name, long mebibytes, Csi.VolumeCapability capability) {
        return volume(name, mebibytes, capability).putParameters("replicas", bravo == null ? "1" : "3");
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

    private void expand(CsiNode controller, String id, long mebibytes) {
        Csi.CapacityRange range =
                Csi.CapacityRange.newBuilder().setRequiredBytes(mebibytes << 20).build();
        Csi.NodeExpandRequest.Builder onNode = Csi.NodeExpandRequest.newBuilder()
                .setVolumeId(id)
                .setVolumePath("/run/pod")
                .setCapacityRange(range);
        assertFails(OUT_OF_RANGE, "Node/NodeExpandVolume", onNode);
        assertTrue(controller
                .call(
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

    private Csi.VolumeStats.Condition condition(String id) {
        return alpha.send(STATS, at(id, "/run/pod"), Csi.VolumeStats.getDefaultInstance())
                .getVolumeCondition();
    }

    private void assertRejected(String text, String command) {
        Peer.Result result = alpha.attempt(command);
        assertNotEquals(0, result.exit(), result::toString);
        assertTrue(result.errors().contains(text), result::toString);
    }

    private void assertReported(String id, String text) {
        String attention = cluster.status("alpha").path("attention").toString();
        assertTrue(attention.contains(text + "; delete all pods"), attention);
        assertTrue(condition(id).getAbnormal());
    }

    /// Replaces the pod as the kubelet does, without unstaging its volume.
    private void replacePod(String id, Csi.VolumeCapability capability) {
        alpha.call(UNPUBLISH, at(id, "/run/pod"));
        alpha.call(PUBLISH, target(id, "/run/pod", capability));
        alpha.run("grep kept /run/pod/data; touch /run/pod/new");
        assertFalse(condition(id).getAbnormal());
    }

    @Test
    @Order(1)
    void simultaneous_calls_on_two_drivers_create_one_volume_for_each_name() throws Exception {
        List<String> names = List.of("plain", "ü/ @".repeat(25) + "1", "ü/ @".repeat(25) + "2");
        List<Callable<String>> calls = new ArrayList<>();
        for (String name : names) {
            for (CsiNode node : List.of(alpha, alpha, bravo())) {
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
    @Order(2)
    void a_block_device_is_published_writable_or_read_only_and_grows() {
        String id = alpha.create(volume("block", 8, BLOCK));

        attach(alpha, id, BLOCK);
        alpha.run("test -b /run/pod; echo raw | dd of=/run/pod conv=fsync");
        assertRejected("for an orchestrator", "lockstep volume unmap " + id);
        assertFails(ALREADY_EXISTS, STAGE, staging(id, FILES));
        assertFails(FAILED_PRECONDITION, UNSTAGE, at(id, "/run/" + id));
        assertFails(
                FAILED_PRECONDITION, PUBLISH, target(id, "/run/reader", BLOCK).setReadonly(true));
        expand(bravo(), id, 16);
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
    @Order(3)
    void a_file_system_outlasts_the_driver_and_grows() {
        String id = alpha.create(dataVolume("db", 300, XFS));
        attach(alpha, id, XFS);
        alpha.killDriver();
        alpha.run("echo first >/run/pod/data; sync /run/pod/data");
        alpha.startDriver();

        assertFails(FAILED_PRECONDITION, STAGE, staging(id, XFS).setStagingTargetPath("/run/second"));
        alpha.call(UNSTAGE, at(id, "/run/second"));
        assertFails(ALREADY_EXISTS, PUBLISH, target(id, "/run/pod", XFS).setReadonly(true));
        assertFails(
                FAILED_PRECONDITION, PUBLISH, target(id, "/run/other", capability(Mode.SINGLE_NODE_SINGLE_WRITER, "")));
        alpha.call(UNPUBLISH, at("another", "/run/pod"));
        alpha.call(PUBLISH, target(id, "/run/other", XFS).setReadonly(true));
        alpha.run("grep first /run/other/data; touch /run/pod/data; ! touch /run/other/data");
        alpha.call(UNPUBLISH, at(id, "/run/other"));
        assertFails(NOT_FOUND, STATS, at(id, "/run/other"));
        expand(alpha, id, 500);
        assertTrue(totalMebibytes(id) > 400);
    }

    @Test
    @Order(4)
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
                    attach(bravo(), id, FILES);
                    bravo().run("cd /run/pod; " + check);
                    detach(bravo(), id);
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
    @Order(5)
    void a_volume_is_taken_from_a_node_that_is_cut_off_and_later_returns_to_it() {
        String id = "csi-db";
        attach(bravo(), id, FILES);
        bravo().run("echo third >/run/pod/data; sync /run/pod/data");
        cluster.killService("bravo");
        alpha.call(RELEASE, bravo().claim(id));
        attach(alpha, id, FILES);
        alpha.run("grep third /run/pod/data; echo fourth >/run/pod/data");
        detach(alpha, id);
        cluster.start("bravo");
        assertNotEquals(
                0,
                bravo().attempt("echo stale | dd of=/run/pod/data conv=fsync").exit());
        // The kubelet has missed the move, so it replaces the pod without unstaging the volume.
        await().atMost(ProcessCluster.TIMEOUT)
                .ignoreException(StatusRuntimeException.class)
                .untilAsserted(() -> alpha.call(CLAIM, bravo().claim(id)));
        bravo().call(UNPUBLISH, at(id, "/run/pod"));
        bravo().call(PUBLISH, target(id, "/run/pod", FILES));
        bravo().run("grep fourth /run/pod/data");
        detach(bravo(), id);
        alpha.call(DELETE, id(id));
    }

    private String startPod(String name, Csi.VolumeCapability capability) {
        String id = alpha.create(dataVolume(name, 32, capability));
        attach(alpha, id, capability);
        alpha.run("echo kept >/run/pod/data; sync -f /run/pod/data");
        return id;
    }

    @Test
    @Order(6)
    void the_next_pod_gets_a_new_mount_of_a_failed_file_system() {
        String id = startPod("xfs", XFS);
        alpha.run("xfs_io -x -c shutdown /run/pod");
        assertReported(id, "xfs has shut down");
        assertFails(FAILED_PRECONDITION, PUBLISH, target(id, "/run/other", XFS));
        replacePod(id, XFS);
        detach(alpha, id);

        id = startPod("ext4", FILES);
        // The second option makes ext4 record an error, as a failed request does.
        for (String option : List.of("ro", "abort")) {
            alpha.run("mount -o remount,%s /run/%s || :".formatted(option, id));
            assertTrue(condition(id).getAbnormal());
            replacePod(id, FILES);
        }
        String header = alpha.run("dumpe2fs -h $(findmnt -no SOURCE /run/pod) | tr -s ' '");
        assertTrue(header.contains("state: clean\n") && header.contains("Reserved block count: 0\n"), header);

        alpha.call(UNPUBLISH, at(id, "/run/pod"));
        alpha.call(UNSTAGE, at(id, "/run/" + id));
        String onDevice = "device=$(lockstep volume map csi-ext4 --force); %s; lockstep volume unmap csi-ext4";
        alpha.run(onDevice.formatted("printf 'clri <2>\\nssv state 2\\n' | debugfs -w $device"));
        alpha.call(CLAIM, alpha.claim(id));
        assertFails(Status.Code.UNAVAILABLE, STAGE, staging(id, FILES));
        alpha.run("grep 'manual repair.*volume map csi-ext4 --force' log/csi");
        alpha.run(onDevice.formatted("e2fsck -fy $device || (($? == 1))"));
        attach(alpha, id, FILES);
        alpha.run("grep -r kept /run/pod");
        detach(alpha, id);
    }

    @Test
    @Order(7)
    void the_path_of_a_pod_has_its_volume_or_rejects_writes() {
        String id = startPod("path", FILES);
        assertRejected("stop its pod", "lockstep volume unmount /run/pod");
        assertRejected("stop its pod", "lockstep volume mount csi-path /run/mine");
        alpha.run("grep kept /run/pod/data");
        alpha.stopMountServer();
        assertRejected("not permitted", "touch /run/pod/stray");
        assertReported(id, "the mount server has stopped");
        alpha.startMountServer();
        assertReported(id, "the mount server was restarted");
        replacePod(id, FILES);

        for (String command : List.of(
                "lockstep volume unmount csi-path --force 3</run/pod/data 2>&1 | grep 'in use by process'",
                "lockstep volume mount csi-path /run/mine --force; lockstep volume unmount /run/mine; rmdir /run/mine")) {
            alpha.run(command);
            assertRejected("not permitted", "touch /run/pod/stray");
            assertFails(FAILED_PRECONDITION, PUBLISH, target(id, "/run/pod", FILES));
            alpha.call(CLAIM, alpha.claim(id));
            replacePod(id, FILES);
        }
        detach(alpha, id);

        attach(alpha, id, BLOCK);
        assertRejected("not permitted", "umount /run/pod; echo stray >/run/pod");
        detach(alpha, id);
    }

    @Test
    @Order(8)
    void an_unmount_that_fails_names_the_user_and_keeps_all_mounts() {
        String id = alpha.create(dataVolume("own", 32, FILES));
        alpha.run("""
        lockstep volume mount csi-own /run/own --mkfs ext4; mkdir /run/own/part /run/part
        truncate -s 1M /run/own/part/image; mount --bind -o ro /run/own/part /run/part""");
        alpha.call(UNSTAGE, at(id, "/run/own"));
        alpha.call(UNPUBLISH, at(id, "/run/own"));
        String beside = "%s sleep 600 &>/dev/null & trap 'kill $!; wait' EXIT; await 'grep sleep /proc/$!/comm'; ";
        String unmount = "lockstep volume unmount csi-own";
        assertRejected("'sleep'", beside.formatted("env -C /run/own") + unmount);
        assertRejected("the mount namespace of process", beside.formatted("unshare -m") + unmount);
        // Only the failure of the second unmount reveals this user.
        assertRejected(
                "losetup", "loop=$(losetup -f --show /run/own/part/image); trap 'losetup -d $loop' EXIT; " + unmount);
        alpha.run("test -f /run/own/part/image; test -f /run/part/image; test ! -w /run/part/image");
        // The sandbox of a systemd service is such a namespace.
        alpha.run(beside.formatted("unshare -m --propagation slave") + unmount + "; rmdir /run/own");
    }

    @Test
    @Order(9)
    void a_process_that_has_only_mapped_a_file_is_named() {
        var _ = alpha.create(dataVolume("lib", 32, FILES));
        assertRejected("'sleep'", """
                lockstep volume mount csi-lib /run/lib --mkfs ext4; cp /lib/*-gnu/libm.so.6 /run/lib
                LD_PRELOAD=/run/lib/libm.so.6 sleep 600 &>/dev/null & trap 'kill $!; wait' EXIT
                await 'grep /run/lib/ /proc/$!/maps'; lockstep volume unmount csi-lib""");
    }

    @Test
    @Order(10)
    void a_killed_mount_server_is_reported_for_the_operator_too() {
        alpha.killMountServer();
        // The host gives no report while the server's last requests are unfinished, as during a switchover.
        await().atMost(ProcessCluster.TIMEOUT)
                .until(
                        () -> cluster.status("alpha").path("attention").toString(),
                        attention -> attention.contains("the mount server has stopped; unmount it"));
        alpha.startMountServer();
        alpha.run("lockstep volume unmount csi-lib; rmdir /run/lib");
    }

    @Test
    @Order(11)
    void a_path_that_cannot_be_immutable_keeps_its_failed_mount() {
        String id = startPod("plain", FILES);
        String path = "/run/ramfs/pod";
        alpha.run("mkdir /run/ramfs; mount -t ramfs none /run/ramfs");
        for (Runnable loss : List.<Runnable>of(
                () -> {
                    alpha.stopMountServer();
                    alpha.startMountServer();
                },
                () -> {
                    assertRejected("is not immutable", "lockstep volume map csi-plain --force");
                    alpha.run("lockstep volume unmount csi-plain --force");
                    alpha.call(CLAIM, alpha.claim(id));
                })) {
            alpha.call(PUBLISH, target(id, path, FILES));
            loss.run();
            assertRejected(path, "echo stray | dd of=%s/stray conv=fsync".formatted(path));
            alpha.call(UNPUBLISH, at(id, path));
            replacePod(id, FILES);
        }
        detach(alpha, id);
    }

    @Test
    @Order(12)
    void an_unmount_succeeds_only_if_it_releases_the_volume() {
        alpha.run("lockstep volume mount csi-lib /run/lib");
        List.of("alpha", "bravo", "charlie").forEach(cluster::killEtcd);
        assertRejected("cannot record its release", "timeout 90 lockstep volume unmount /run/lib");
        alpha.run("mountpoint /run/lib");
        assertRejected("may still hold", "lockstep volume unmount /run/lib --force");
        alpha.run("rmdir /run/lib");
    }
}
