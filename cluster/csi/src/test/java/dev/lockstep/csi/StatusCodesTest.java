package dev.lockstep.csi;

import static dev.lockstep.csi.Rpc.EMPTY;
import static io.grpc.Status.Code.ABORTED;
import static io.grpc.Status.Code.ALREADY_EXISTS;
import static io.grpc.Status.Code.FAILED_PRECONDITION;
import static io.grpc.Status.Code.INVALID_ARGUMENT;
import static io.grpc.Status.Code.NOT_FOUND;
import static io.grpc.Status.Code.OUT_OF_RANGE;
import static io.grpc.Status.Code.RESOURCE_EXHAUSTED;
import static io.grpc.Status.Code.UNAVAILABLE;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.Seeds;
import dev.lockstep.block.Slow;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.cluster.ClusterClient;
import dev.lockstep.cluster.catalog.ClaimOwner;
import dev.lockstep.cluster.claim.ClaimCalls;
import dev.lockstep.cluster.claim.ClaimedDisk;
import dev.lockstep.cluster.procedure.DrainProcedure;
import dev.lockstep.cluster.procedure.ShutdownProcedure;
import dev.lockstep.cluster.simulation.SimulatedMounts;
import dev.lockstep.cluster.simulation.Site;
import dev.lockstep.csi.wire.Csi;
import dev.lockstep.csi.wire.Csi.VolumeCapability.Mode;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.function.Executable;
import org.junit.jupiter.api.io.TempDir;

/// The specification's status codes, for all calls that need no kernel. The cluster is simulated.
@Slow
class StatusCodesTest {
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
    private static final Csi.VolumeCapability FILES = capability(Mode.SINGLE_NODE_MULTI_WRITER, "");
    private static final Csi.VolumeCapability BLOCK =
            FILES.toBuilder().setBlock(EMPTY).build();

    private interface Scenario {
        void run(Site site, SimulatedDriver alpha) throws IOException, InterruptedException;
    }

    @TempDir
    Path directory;

    private void run(Scenario scenario) throws IOException {
        Site.run(Seeds.get(), 3, site -> scenario.run(site, new SimulatedDriver(site.host("alpha"), directory)));
    }

    private String unused() {
        return directory.resolve("none").toString();
    }

    private static Csi.VolumeCapability capability(Mode mode, String fileSystem) {
        return Csi.VolumeCapability.newBuilder()
                .setMount(Csi.VolumeCapability.MountVolume.newBuilder().setFsType(fileSystem))
                .setAccessMode(Csi.VolumeCapability.AccessMode.newBuilder().setMode(mode))
                .build();
    }

    private static Csi.CreateVolumeRequest.Builder volume(
            String name, long mebibytes, Csi.VolumeCapability capability) {
        return Csi.CreateVolumeRequest.newBuilder()
                .setName(name)
                .setCapacityRange(Csi.CapacityRange.newBuilder().setRequiredBytes(mebibytes << 20))
                .addVolumeCapabilities(capability);
    }

    private static Csi.Id.Builder id(String id) {
        return Csi.Id.newBuilder().setId(id);
    }

    private Csi.StageRequest.Builder staging(String id, Csi.VolumeCapability capability) {
        return Csi.StageRequest.newBuilder()
                .setVolumeId(id)
                .setStagingTargetPath(unused())
                .setVolumeCapability(capability);
    }

    private static Csi.PathRequest.Builder at(String id, String path) {
        return Csi.PathRequest.newBuilder().setVolumeId(id).setPath(path);
    }

    private static Csi.ClaimRequest.Builder claim(String id, String node) {
        return Csi.ClaimRequest.newBuilder().setVolumeId(id).setNodeId(node).setVolumeCapability(FILES);
    }

    private static Csi.CapacityResponse capacity(SimulatedDriver driver, String replicas) {
        return driver.call(
                "Controller/GetCapacity",
                Csi.CapacityRequest.newBuilder().putParameters("replicas", replicas),
                Csi.CapacityResponse.class);
    }

    private static void assertPublished(SimulatedDriver driver, String id, String... nodes) {
        Csi.VolumeEntry entry = driver.call("Controller/ControllerGetVolume", id(id), Csi.VolumeEntry.class);
        assertEquals(List.of(nodes), entry.getStatus().getPublishedNodeIdsList());
        assertEquals(
                List.of(entry),
                driver.call("Controller/ListVolumes", EMPTY.toBuilder(), Csi.VolumeList.class)
                        .getEntriesList());
    }

    private static void assertRejected(String text, Executable command) {
        String message = String.valueOf(assertThrows(IOException.class, command).getMessage());
        assertTrue(message.contains(text), message);
    }

    @Test
    void incomplete_and_impossible_requests_get_the_specified_codes() throws IOException {
        run((_, alpha) -> {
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
                    "Controller/ControllerGetVolume",
                    "Controller/CreateSnapshot",
                    "Controller/DeleteSnapshot")) {
                alpha.assertFails(INVALID_ARGUMENT, method, EMPTY.toBuilder());
            }
            for (Mode mode :
                    List.of(Mode.MULTI_NODE_MULTI_WRITER, Mode.MULTI_NODE_SINGLE_WRITER, Mode.MULTI_NODE_READER_ONLY)) {
                alpha.assertFails(INVALID_ARGUMENT, CREATE, volume("v", 8, capability(mode, "")));
            }
            alpha.assertFails(INVALID_ARGUMENT, CREATE, volume("v", 8, capability(Mode.SINGLE_NODE_WRITER, "vfat")));
            Map.of("replicas", "6", "replica", "2", "iops", "1", "bandwidth", "fast")
                    .forEach((key, value) -> alpha.assertFails(
                            INVALID_ARGUMENT, CREATE, volume("v", 8, FILES).putParameters(key, value)));
            alpha.assertFails(RESOURCE_EXHAUSTED, CREATE, volume("v", 8, FILES).putParameters("replicas", "4"));
            alpha.assertFails(RESOURCE_EXHAUSTED, CREATE, volume("v", 1L << 36, FILES));
            alpha.assertFails(
                    OUT_OF_RANGE,
                    CREATE,
                    volume("v", 8, XFS)
                            .setCapacityRange(Csi.CapacityRange.newBuilder().setLimitBytes(8 << 20)));
            assertEquals(0, capacity(alpha, "4").getAvailableCapacity());
            assertTrue(capacity(alpha, "1").getAvailableCapacity()
                    > 2 * capacity(alpha, "3").getAvailableCapacity());
            for (String absent : List.of("absent", "absent@x", "../\0 ü")) {
                alpha.assertFails(NOT_FOUND, "Controller/ControllerGetVolume", id(absent));
                alpha.call(DELETE, id(absent));
                alpha.call("Controller/DeleteSnapshot", id(absent));
                alpha.call(RELEASE, claim(absent, "alpha"));
                alpha.call(UNSTAGE, at(absent, unused()));
                alpha.call(UNPUBLISH, at(absent, unused()));
                alpha.assertFails(NOT_FOUND, CLAIM, claim(absent, "alpha"));
                alpha.assertFails(NOT_FOUND, STAGE, staging(absent, FILES));
                alpha.assertFails(NOT_FOUND, STATS, at(absent, "some/path"));
                Csi.ContentSource.Builder source = Csi.ContentSource.newBuilder();
                alpha.assertFails(
                        NOT_FOUND, CREATE, volume("v", 8, FILES).setVolumeContentSource(source.setVolume(id(absent))));
                alpha.assertFails(
                        NOT_FOUND,
                        CREATE,
                        volume("v", 8, FILES).setVolumeContentSource(source.setSnapshot(id(absent))));
            }
            alpha.assertFails(
                    ABORTED,
                    "Controller/ListVolumes",
                    Csi.ListRequest.newBuilder().setStartingToken("invalid"));
        });
    }

    @Test
    void a_storage_class_uses_and_counts_only_the_drives_of_its_class() throws IOException {
        run((site, alpha) -> {
            Map<String, String> ssd = Map.of("driveClass", "ssd", "replicas", "1");
            alpha.assertFails(INVALID_ARGUMENT, CREATE, volume("v", 1, BLOCK).putParameters("driveClass", "a/b"));
            alpha.assertFails(RESOURCE_EXHAUSTED, CREATE, volume("v", 1, BLOCK).putAllParameters(ssd));
            ClusterClient bravo = site.host("bravo").client();
            for (int count = 0; count < 2; count++) {
                var _ = bravo.addDrive(
                        null, site.host("bravo").plugDrive().path().toString(), "ssd", false);
            }
            Csi.CapacityResponse room = alpha.call(
                    "Controller/GetCapacity",
                    Csi.CapacityRequest.newBuilder().putAllParameters(ssd),
                    Csi.CapacityResponse.class);
            assertEquals(2 * room.getMaximumVolumeSize().getValue(), room.getAvailableCapacity());

            alpha.call(CREATE, volume("v", 1, BLOCK).putAllParameters(ssd));
            assertEquals("ssd", bravo.volume("csi-v").driveClass());
            assertEquals("bravo", bravo.volume("csi-v").primary());
            alpha.assertFails(ALREADY_EXISTS, CREATE, volume("v", 1, BLOCK).putParameters("driveClass", "hdd"));
        });
    }

    @Test
    void requests_that_conflict_with_a_volume_or_its_snapshot_are_rejected() throws IOException {
        run((site, alpha) -> {
            alpha.call(CREATE, volume("plain", 8, BLOCK).putAllParameters(Map.of("iops", "500", "bandwidth", "10Mi")));
            alpha.assertFails(ALREADY_EXISTS, CREATE, volume("plain", 8, BLOCK));
            alpha.assertFails(
                    ALREADY_EXISTS,
                    CREATE,
                    volume("plain", 9, BLOCK).putAllParameters(Map.of("iops", "500", "bandwidth", "10M")));
            Csi.ValidateRequest.Builder validate =
                    Csi.ValidateRequest.newBuilder().setVolumeId("csi-plain").addVolumeCapabilities(FILES);
            String method = "Controller/ValidateVolumeCapabilities";
            assertTrue(alpha.call(method, validate, Csi.ValidateResponse.class).hasConfirmed());
            validate.addVolumeCapabilities(capability(Mode.MULTI_NODE_MULTI_WRITER, ""));
            assertFalse(alpha.call(method, validate, Csi.ValidateResponse.class).hasConfirmed());
            alpha.assertFails(
                    OUT_OF_RANGE,
                    "Controller/ControllerExpandVolume",
                    Csi.ExpandRequest.newBuilder()
                            .setVolumeId("csi-plain")
                            .setCapacityRange(Csi.CapacityRange.newBuilder().setRequiredBytes(1L << 46)));
            Csi.CreateSnapshotRequest.Builder take =
                    Csi.CreateSnapshotRequest.newBuilder().setName("snap").setSourceVolumeId("csi-plain");
            alpha.call("Controller/CreateSnapshot", take);
            alpha.assertFails(ALREADY_EXISTS, "Controller/CreateSnapshot", take.setSourceVolumeId("other"));
            alpha.assertFails(FAILED_PRECONDITION, DELETE, id("csi-plain"));
            site.host("alpha").kill();
            alpha.assertFails(UNAVAILABLE, DELETE, id("csi-plain"));
        });
    }

    @Test
    void a_volume_has_one_holder_and_one_owner_at_a_time() throws IOException {
        run((site, alpha) -> {
            String id = "csi-db";
            ClusterClient operator = site.host("charlie").client();
            SimulatedMounts mounts = site.host("alpha").mounts();
            alpha.call(CREATE, volume("db", 1, BLOCK));
            alpha.assertFails(FAILED_PRECONDITION, STAGE, staging(id, BLOCK));
            alpha.assertFails(NOT_FOUND, CLAIM, claim(id, "zulu"));
            alpha.call(CLAIM, claim(id, "alpha"));
            alpha.assertFails(FAILED_PRECONDITION, CLAIM, claim(id, "bravo"));
            alpha.assertFails(FAILED_PRECONDITION, DELETE, id(id));
            alpha.call(RELEASE, claim(id, "bravo"));
            String advice = "stop its pod";
            assertRejected(advice, () -> mounts.map(id, false));
            assertRejected(advice, () -> operator.call(ClaimCalls.RELEASE, new ClaimCalls.Release(id, null, false)));
            assertRejected(advice, () -> operator.delete(id, true));
            assertRejected(advice, () -> new DrainProcedure(operator, "alpha", _ -> {}).remove(false));
            assertRejected(advice, () -> new ShutdownProcedure(operator, false, _ -> {}).run(Duration.ZERO));
            // A mount server sends this when it removes an outdated device of the operator.
            var _ = operator.call(ClaimCalls.RELEASE, new ClaimCalls.Release(id, "alpha", false));
            assertPublished(alpha, id, "alpha");

            ClaimedDisk taken = mounts.map(id, true);
            assertPublished(alpha, id);
            alpha.assertFails(FAILED_PRECONDITION, CLAIM, claim(id, "alpha"));
            alpha.assertFails(FAILED_PRECONDITION, STAGE, staging(id, BLOCK));
            alpha.call(RELEASE, claim(id, "alpha"));
            var _ = operator.call(
                    ClaimCalls.RELEASE, new ClaimCalls.Release(id, "alpha", true, ClaimOwner.ORCHESTRATOR));
            assertEquals(ClaimOwner.OPERATOR, operator.volume(id).claimOwner());
            taken.write(0, ByteBuffer.allocate(4096), WriteFlag.DURABLE);
            mounts.unmap(id, taken);
            alpha.call(CLAIM, claim(id, "bravo"));
            assertPublished(alpha, id, "bravo");
        });
    }

    @Test
    void a_claim_without_a_recorded_owner_is_released_unless_its_device_works() throws IOException {
        run((site, alpha) -> {
            ClusterClient earlier = site.host("alpha").client();
            var _ = earlier.create("db", 1 << 20, 2);
            var _ = earlier.call(ClaimCalls.CLAIM, new ClaimCalls.Claim("db", "alpha", false));
            alpha.call(CLAIM, claim("db", "alpha"));
            try (ClaimedDisk _ = site.host("alpha").mounts().map("db", false)) {
                alpha.assertFails(UNAVAILABLE, RELEASE, claim("db", "alpha"));
            }
            assertPublished(alpha, "db", "alpha");
            alpha.call(RELEASE, claim("db", "alpha"));
            assertPublished(alpha, "db");
        });
    }
}
