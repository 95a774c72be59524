package dev.lockstep.it.project;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.Slow;
import dev.lockstep.it.Lockstep;
import dev.lockstep.it.Peer;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.ValueSource;

/// Tests how `it/affected` selects the tests for `./verify --changed`.
@Slow
class AffectedTest {
    private static final String SYSTEM_TESTS = "it/src/test/java/dev/lockstep/it/";

    /// The simple names of the test classes.
    private record Selection(List<String> run, List<String> omit) {}

    @ParameterizedTest
    @CsvSource({
        "docs/images.md, ManualIT ManualStructureTest, ImgIT SystemIT",
        "README.md, ManualIT, SystemIT",
        "docs/ha-vm.md, SystemIT, ManualIT",
        "docs/replication.md, PairGuideIT, PairIT",
        "docs/qmp.md, QmpDocumentTest, ManualIT",
        "docs/library.md, LibraryGuideTest ApiTest InstallIT, ManualIT",
        "docs/monitoring/alerts.yml, MetricsIT, ManualIT",
        "it/api/documented-names.txt, ApiTest ReleasedFlagsTest ReleaseCompatibilityIT, PairIT",
        "it/durations.txt, TiersTest, PairIT",
        SYSTEM_TESTS + "image/ImgIT.java, ImgIT, ImgCopyIT ApiTest",
        SYSTEM_TESTS + "Guide.java, SystemIT PackageIT, PairIT",
        "cluster/service/src/main/java/New.java, ReleasedFlagsTest ArchitectureTest ReleasedClusterIT ManualIT, SimulationTest PairIT",
        "cli/src/main/java/dev/lockstep/cli/cluster/New.java, ReleasedFlagsTest ReleasedClusterIT, PairIT",
        "cli/src/main/java/New.java, ReleasedFlagsTest PairIT ImgIT, SimulationTest",
        "recovery/backup/pom.xml, S3RepositoryTest BackupIT ReleasedClusterIT, SimulationTest PairIT",
        "recovery/hub/src/main/java/New.java, ProtectionTest AgentIT, SimulationTest WithPairTest PairIT",
        "colo/pair/src/main/java/New.java, SimulationTest WithPairTest PairIT, QmpServerTest",
        "control/src/main/java/New.java, QmpServerTest SimulationTest ProtectionTest PairIT, FuzzTest"
    })
    void a_path_selects_the_tests_that_it_can_affect(String path, String selected, String omitted) {
        Selection found = select(path);
        Stream.of(selected.split(" ")).forEach(name -> assertTrue(found.run().contains(name), name + " must run"));
        Stream.of(omitted.split(" ")).forEach(name -> assertTrue(found.omit().contains(name), name + " need not run"));
    }

    /// No source names `QuickPolling`, which JUnit loads as a service.
    @ParameterizedTest
    @ValueSource(
            strings = {
                "unknown",
                "pom.xml",
                "it/rigs/hosts",
                "block-core/src/main/java/New.java",
                "block-core/src/test/java/dev/lockstep/block/QuickPolling.java"
            })
    void an_unknown_or_shared_file_selects_every_test(String path) {
        Selection found = select(path);
        assertEquals(List.of(), found.omit());
        assertFalse(found.run().isEmpty());
    }

    @Test
    void no_change_selects_no_test() {
        assertEquals(List.of(), select("").run());
    }

    @ParameterizedTest
    @CsvSource({
        "recovery/backup, backup",
        "cluster/service, cluster",
        "recovery/hub, repagent",
        "junit/nbd, nbd.junit",
        "junit/colo, colo.junit"
    })
    void a_module_selects_the_system_tests_that_import_it(String module, String name) throws IOException {
        List<String> omitted = select(module + "/pom.xml").omit();
        try (Stream<Path> files = Files.walk(Lockstep.ROOT.resolve(SYSTEM_TESTS))) {
            for (Path file : files.filter(Files::isRegularFile).toList()) {
                assertFalse(
                        omitted.contains(file.getFileName().toString().replace(".java", ""))
                                && Files.readString(file).contains("import dev.lockstep." + name + "."),
                        file::toString);
            }
        }
    }

    @ParameterizedTest
    @CsvSource({"--changed no-such-commit, takes a commit", "--changed -Dtest=AffectedTest, cannot be combined"})
    void verify_rejects_a_change_that_it_cannot_select(String arguments, String cause) {
        String message = Peer.run((Lockstep.ROOT + "/verify " + arguments).split(" ", -1))
                .expectErrorLine();
        assertTrue(message.contains(cause), message);
    }

    private static Selection select(String path) {
        String output = Peer.run("sh", "-c", "echo \"$1\" | \"$0\"", Lockstep.ROOT + "/it/affected", path)
                .expectSuccess()
                .output();
        return new Selection(classes(output, "run "), classes(output, "omit "));
    }

    private static List<String> classes(String output, String verdict) {
        return output.lines()
                .filter(line -> line.startsWith(verdict))
                .map(line -> line.substring(line.lastIndexOf('.') + 1))
                .toList();
    }
}
