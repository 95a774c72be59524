package dev.lockstep.it.project;

import static com.tngtech.archunit.core.domain.JavaClass.Predicates.resideInAPackage;
import static com.tngtech.archunit.lang.syntax.ArchRuleDefinition.noClasses;
import static com.tngtech.archunit.lang.syntax.ArchRuleDefinition.noMethods;
import static com.tngtech.archunit.library.dependencies.SlicesRuleDefinition.slices;
import static org.junit.jupiter.api.Assertions.assertEquals;

import com.tngtech.archunit.core.domain.JavaAccess;
import com.tngtech.archunit.core.domain.JavaClass;
import com.tngtech.archunit.core.domain.JavaClasses;
import com.tngtech.archunit.core.domain.JavaModifier;
import com.tngtech.archunit.core.importer.ClassFileImporter;
import dev.lockstep.block.Checkout;
import dev.lockstep.block.Slow;
import dev.lockstep.block.WriteRecord;
import dev.lockstep.block.filter.BlockFilter;
import dev.lockstep.block.filter.FilterDevice;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.Set;
import java.util.TreeMap;
import java.util.TreeSet;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import java.util.regex.Pattern;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// Architecture and coding rules that neither the compiler nor the module boundaries check.
@Slow
class ArchitectureTest {
    private static final Path ROOT = Path.of("..").toAbsolutePath().normalize();

    /// About 25 classes fit into a package. Split one by subject when it outgrows this.
    private static final int PACKAGE_CLASSES_MAX = 28;

    /// The packages of the cluster from the bottom, one layer a line. Each may use only those before it.
    private static final List<String> CLUSTER_ORDER = List.of("""
            cluster.advice cluster.catalog cluster.call cluster.report cluster.event cluster.access
            cluster.pool cluster.plan cluster.host cluster.etcd cluster.keys
            cluster.volume cluster.volume.scrub cluster.volume.replica cluster.volume.planning
            cluster.snapshot.record cluster.snapshot cluster.snapshot.clone
            cluster.claim cluster.mount
            cluster.guest.domain cluster.guest.libvirt cluster.guest cluster.guest.agent cluster.guest.snapshot
            cluster.schedule
            cluster cluster.setup cluster.procedure cluster.importer cluster.backup
            cluster.status cluster.service cluster.training
            """.split("\\s+", 0));

    /// The members that read a clock, sleep, start a thread, wait with a time-out or draw a random number.
    private static final Pattern REAL_RUNTIME = Pattern.compile(String.join(
            "|",
            "java.lang.System.(nanoTime|currentTimeMillis).*",
            "dev.lockstep.runtime.(Time|HostRuntime).await.*",
            "java.time.(\\w+.now\\(|Clock\\.|InstantSource\\.).*|java.util.Date.<init>\\(\\)",
            "java.lang.Thread.(<init>|of[A-Z]|start|sleep|join).*",
            "java.util.(Timer|concurrent.(\\w*Executor\\w*|ForkJoinPool|CompletableFuture))\\..*",
            "java.*\\.(parallel|parallelStream|wait)\\(.*|java.util.concurrent.locks.LockSupport.*",
            "java.*\\(.*TimeUnit\\)|java.util.concurrent.TimeUnit.(sleep|timed).*|java.lang.Process.waitFor\\(.+\\)",
            "java.*\\.(\\w*Random\\.|random\\(|randomUUID|shuffle).*|java.util.random.RandomGenerator.(of|getDefault).*",
            "dev.lockstep.*\\.IoPool\\..*",
            "java.net.Socket.(connect|setSoTimeout).*"));

    private static final JavaClasses PRODUCT = classes("target/classes");
    private static final JavaClasses TESTS = classes("target/test-classes");

    private static JavaClasses classes(String directory) {
        return new ClassFileImporter()
                .importPaths(Checkout.modules().stream()
                        .map(module -> ROOT.resolve(module).resolve(directory))
                        .filter(Files::exists)
                        .toList());
    }

    /// [FilterDevice] declines the fast path of such a filter, which would only show in a benchmark.
    @Test
    void no_filter_overrides_a_read_or_write_without_its_fast_path() {
        List<String> missing = PRODUCT.get(FilterDevice.class).getAllSubclasses().stream()
                // Its final methods decline for all of its subclasses.
                .filter(filter -> !filter.isAssignableTo(BlockFilter.class))
                .flatMap(filter -> Stream.concat(
                        filter.tryGetMethod("read", long.class, ByteBuffer.class).stream(),
                        filter.tryGetMethod("write", long.class, ByteBuffer.class, Set.class).stream()))
                .filter(method -> method.getOwner()
                        .tryGetMethod(method.getName() + "Now", long.class, ByteBuffer.class)
                        .isEmpty())
                // The fast path of a filter above several copies is a record.
                .filter(method -> method.getName().equals("read")
                        || method.getOwner()
                                .tryGetMethod("startWriteNow", WriteRecord.class, long.class, ByteBuffer.class)
                                .isEmpty())
                .map(method -> method.getOwner().getName() + "#" + method.getName() + "Now")
                .toList();
        assertEquals(List.of(), missing, "override these methods, if only to decline");
    }

    @Test
    void shared_command_line_code_does_not_depend_on_commands() {
        noClasses()
                .that()
                .resideInAPackage("dev.lockstep.cli.common")
                .should()
                .dependOnClassesThat()
                .haveNameMatching("dev.lockstep.cli.(?!common[.]).*")
                .check(PRODUCT);
        noClasses()
                .that()
                .resideInAPackage("dev.lockstep.cli.server")
                .should()
                .dependOnClassesThat()
                .haveNameMatching("dev.lockstep.cli.(?!common[.]|server[.]).*")
                .check(PRODUCT);
    }

    /// The module path rejects a package that lies in two jars.
    @Test
    void no_package_is_split_between_modules() {
        Map<String, Set<Path>> modules = new TreeMap<>();
        for (JavaClass type : PRODUCT) {
            Path file = Path.of(type.getSource().orElseThrow().getUri());
            modules.computeIfAbsent(type.getPackageName(), _ -> new TreeSet<>())
                    .add(ROOT.relativize(file).subpath(0, 2));
        }
        modules.values().removeIf(found -> found.size() == 1);
        assertEquals(Map.of(), modules);
    }

    @Test
    void the_monitor_does_not_depend_on_commands() {
        noClasses()
                .that()
                .resideInAPackage("dev.lockstep.qmp..")
                .should()
                .dependOnClassesThat()
                .resideInAPackage("dev.lockstep.control..")
                .check(PRODUCT);
    }

    @Test
    void packages_have_no_cycles() {
        slices().matching("dev.lockstep.(**)").should().beFreeOfCycles().check(PRODUCT);
    }

    @Test
    void sources_have_no_cycles() throws IOException {
        assertEquals(List.of(), PackageGraph.read(productSources(".*")).cycles());
    }

    @Test
    void a_cycle_through_a_constant_and_a_comment_is_found(@TempDir Path directory) throws IOException {
        Path a = Files.createDirectories(directory.resolve("java/dev/lockstep/a"))
                .resolve("A.java");
        Path b = Files.createDirectories(directory.resolve("java/dev/lockstep/b"))
                .resolve("B.java");
        Files.writeString(a, "class A { String url = \"nbd://\" + dev.lockstep.b.B.HOST; }");
        Files.writeString(b, "import dev.lockstep.a.A;\n/// See [A].\nclass B {}");
        assertEquals(
                List.of("a.A -> b.B, b.B -> a.A", "b.B -> a.A, a.A -> b.B"),
                PackageGraph.read(List.of(a, b)).cycles());
    }

    @Test
    void the_packages_of_the_cluster_use_only_those_below_them() throws IOException {
        List<Path> sources = productSources("cluster/service");
        assertEquals(
                new TreeSet<>(CLUSTER_ORDER),
                new TreeSet<>(sources.stream().map(PackageGraph::packageOf).toList()),
                "Give each package its place in CLUSTER_ORDER and in cluster/README.md");
        assertEquals(
                List.of(),
                PackageGraph.read(sources).references().stream()
                        .filter(it -> CLUSTER_ORDER.indexOf(it.to()) > CLUSTER_ORDER.indexOf(it.from()))
                        .toList());
    }

    @Test
    void the_layers_of_the_quorum_use_only_lower_ones() throws IOException {
        assertLayers("block-core", "block.quorum.state", "block.quorum.vote", "block.quorum.member", "block.quorum");
    }

    @Test
    void the_layers_of_the_hub_use_only_lower_ones() throws IOException {
        assertLayers(
                "recovery/hub",
                "repagent.hub.storage",
                "repagent.hub.admission",
                "repagent.hub.failover",
                "repagent.hub");
    }

    /// Checks the packages from the bottom. The last one contains the others.
    private static void assertLayers(String module, String... layers) throws IOException {
        List<String> order = List.of(layers);
        List<Path> sources = productSources(module).stream()
                .filter(it -> PackageGraph.packageOf(it).startsWith(order.getLast()))
                .toList();
        assertEquals(
                new TreeSet<>(order),
                new TreeSet<>(sources.stream().map(PackageGraph::packageOf).toList()));
        assertEquals(
                List.of(),
                PackageGraph.read(sources).references().stream()
                        .filter(it -> order.indexOf(it.to()) > order.indexOf(it.from()))
                        .toList());
    }

    /// [#CLUSTER_ORDER] excludes the other direction.
    @Test
    void guests_do_not_depend_on_mounts() throws IOException {
        assertEquals(
                List.of(),
                PackageGraph.read(productSources("cluster/service")).references().stream()
                        .filter(it ->
                                it.from().startsWith("cluster.guest") && it.to().matches("cluster.(claim|mount).*"))
                        .toList());
    }

    /// The types of `colo.machine` are left out, because its sealed types must share a package.
    @Test
    void the_packages_of_the_pair_and_the_cluster_are_small() throws IOException {
        Map<String, Integer> sizes = new TreeMap<>();
        productSources("colo/.*|cluster/service").stream()
                .filter(it -> !it.endsWith("package-info.java"))
                .forEach(it -> sizes.merge(PackageGraph.packageOf(it), 1, Integer::sum));
        sizes.remove("colo.machine");
        sizes.values().removeIf(it -> it <= PACKAGE_CLASSES_MAX);
        assertEquals(Map.of(), sizes);
    }

    /// @param modules a regular expression for the modules' directories
    private static List<Path> productSources(String modules) {
        return Checkout.modules().stream()
                .filter(it -> it.matches(modules))
                .map(ROOT::resolve)
                .flatMap(ArchitectureTest::sources)
                .filter(it -> it.toString().contains("/src/main/java/dev/lockstep/"))
                .sorted()
                .toList();
    }

    /// The packages `core`, `pair` and `members` have public fields only so that they can reach each other.
    @Test
    void only_the_state_machine_sees_its_mutable_state() {
        noClasses()
                .that()
                .resideOutsideOfPackage("dev.lockstep.colo.machine.*..")
                .should()
                .dependOnClassesThat()
                .resideInAnyPackage(
                        "dev.lockstep.colo.machine.core",
                        "dev.lockstep.colo.machine.pair",
                        "dev.lockstep.colo.machine.members")
                .check(PRODUCT);
    }

    @Test
    void the_two_replication_protocols_do_not_know_each_other() {
        slices().matching("dev.lockstep.colo.machine.(pair|members)")
                .should()
                .notDependOnEachOther()
                .check(PRODUCT);
    }

    @Test
    void the_replication_state_machine_and_the_planner_do_no_io() {
        noClasses()
                .that()
                .resideInAnyPackage("dev.lockstep.colo.machine..", "dev.lockstep.cluster.plan..")
                .should()
                .dependOnClassesThat()
                .resideInAnyPackage(
                        "java.io..",
                        "java.net..",
                        "java.nio..",
                        "java.util.concurrent..",
                        "dev.lockstep.block..",
                        "dev.lockstep.nbd..",
                        "dev.lockstep.qmp..")
                .check(PRODUCT);
    }

    @Test
    void code_blocks_on_virtual_threads_and_waits_for_conditions() {
        noMethods().should().haveRawReturnType(CompletableFuture.class).check(PRODUCT);
        noClasses().should().callConstructor(CompletableFuture.class).check(PRODUCT);
        noMethods().should().haveModifier(JavaModifier.SYNCHRONIZED).check(PRODUCT);
        for (JavaClasses all : List.of(PRODUCT, TESTS)) {
            noClasses().should().callMethod(Thread.class, "sleep", long.class).check(all);
        }
        noClasses().should().callMethod(TimeUnit.class, "sleep", long.class).check(TESTS);
    }

    @Test
    void random_generators_are_seeded() {
        for (JavaClasses all : List.of(PRODUCT, TESTS)) {
            noClasses().should().callConstructor(Random.class).check(all);
        }
        noClasses().should().callMethod(System.class, "currentTimeMillis").check(PRODUCT);
    }

    /// The simulation replaces `HostRuntime`, and cannot repeat a history in which the cluster bypasses it.
    @Test
    void the_cluster_takes_time_threads_and_random_numbers_from_its_runtime() {
        Set<String> found = new TreeSet<>();
        for (JavaClass type : PRODUCT.that(resideInAPackage("dev.lockstep.cluster.."))) {

            type.getAccessesFromSelf().stream()
                    .map(JavaAccess::getTarget)
                    .filter(it -> REAL_RUNTIME.matcher(it.getFullName()).matches())
                    .forEach(it -> found.add(
                            type.getSimpleName() + " -> " + it.getOwner().getSimpleName() + "." + it.getName()));
        }
        Set<String> exceptions = Set.of(
                // The time-outs of real sockets.
                "EtcdTrust -> Socket.connect",
                "EtcdTrust -> Socket.setSoTimeout",
                "GuestHelper -> Socket.connect",
                // The shutdown hook of the command's own process.
                "BlockCopy -> Thread.ofPlatform",
                // A wait without a time-out that cannot be interrupted, for a thread of the runtime.
                "Reserve -> CompletableFuture.supplyAsync",
                "Reserve -> CompletableFuture.join");
        assertEquals(new TreeSet<>(exceptions), found);
    }

    private static Stream<Path> sources(Path module) {
        Path directory = module.resolve("src");
        if (!Files.isDirectory(directory)) {
            return Stream.empty();
        }
        try (Stream<Path> files = Files.walk(directory)) {
            return files.filter(file -> file.toString().endsWith(".java")).toList().stream();
        } catch (IOException e) {
            throw new UncheckedIOException(e);
        }
    }
}
