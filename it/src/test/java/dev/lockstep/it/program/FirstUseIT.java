package dev.lockstep.it.program;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.NeedsPeers;
import dev.lockstep.it.Lockstep;
import dev.lockstep.it.Peer;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.attribute.FileTime;
import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.Map;
import java.util.stream.Stream;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.ValueSource;

/// Tests how the launcher obtains a JDK, Maven and a build on first use. The source tree is empty, the JVM is a
/// stub, and test scripts replace every installer.
@NeedsPeers
class FirstUseIT {
    private static final String TOOLCHAIN = "cli/src/build/toolchain.sh";
    private static final String WRAPPER = ".mvn/wrapper/maven-wrapper.properties";
    private static final String BUILDS = "builds.log";
    private static final String PENDING = "cli/target/start/pending";

    /// A script that creates the outputs of a build.
    private static final String BUILD =
            "echo build >>" + BUILDS + "; mkdir -p cli/target; touch cli/target/built.stamp";

    private static final String MAVEN = "[ \"$1\" != --version ] || exec echo Apache Maven ";

    /// A stub for wget and curl that logs the URL and returns the prepared file.
    private static final String DOWNLOAD = """
        for word; do
          case $word in http*) echo "$word" >>"$HOME/urls" ;; esac
          case $last in -o | -O) file=$word ;; esac
          last=$word
        done
        cat "$HOME/archive" >"$file"
        """;

    @TempDir
    Path directory;

    private Path home;
    private Path user;

    @BeforeEach
    void make_a_source_tree() throws IOException {
        home = Files.createDirectory(directory.resolve("a tree"));
        user = Files.createDirectory(directory.resolve("user"));
        for (String module : List.of("block-core", "colo/pair")) {
            Files.createDirectories(home.resolve(module).resolve("src/main"));
            Files.createFile(home.resolve(module).resolve("pom.xml"));
        }
        Files.createFile(home.resolve("pom.xml"));
        for (String file : List.of("lockstep", "mvnw", "cli/src/build/train-caches", TOOLCHAIN, WRAPPER)) {
            Files.createDirectories(home.resolve(file).getParent());
            Files.copy(Lockstep.ROOT.resolve(file), home.resolve(file));
        }
        jdk(home.resolve("jdk"), 25);
        program("mvn", MAVEN + "3.10.3; " + BUILD);
        program("apt-get", "exit 100");
        program("sudo", "[ \"$1\" != -n ] || shift; exec \"$@\"");
        program("curl", DOWNLOAD);
        program("wget", DOWNLOAD);
    }

    @Test
    void two_concurrent_launchers_build_once() throws IOException, InterruptedException {
        // The build continues once its pipe is written to.
        program("mvn", MAVEN + "3.10.3; timeout 30 cat go; " + BUILD);
        Peer.run("mkfifo", home.resolve("go").toString()).expectSuccess();
        Process one = builder().redirectErrorStream(true).start();
        Process two = builder().redirectErrorStream(true).start();
        Files.writeString(home.resolve("go"), "go\n");
        assertEquals(0, one.waitFor());
        assertEquals(0, two.waitFor());
        assertEquals(1, builds());
    }

    @Test
    void it_builds_again_when_a_source_is_newer_than_the_build() throws IOException {
        run().expectSuccess();
        run().expectSuccess();
        assertEquals(1, builds());
        Path source = Files.createFile(home.resolve("colo/pair/src/main/New.java"));
        Files.setLastModifiedTime(source, FileTime.from(Instant.now().plusSeconds(60)));
        run().expectSuccess();
        assertEquals(2, builds());
    }

    @Test
    void the_build_shows_its_steps_and_errors() throws IOException {
        program("mvn", MAVEN + """
            3.10.3
            echo '[INFO] Building block-core 1.0   [1/9]'
            echo '[INFO] Compiling 545 source files'
            echo '[ERROR] A.java: missing symbol'; exit 1""");
        Peer.Result result = run();
        assertEquals(1, result.exit());
        assertTrue(result.errors().endsWith("""
            lockstep: building block-core (1 of 9)
            [ERROR] A.java: missing symbol
            lockstep: the build failed, see above
            """), result.errors());
    }

    @Test
    void one_training_runs_in_the_background_without_the_callers_descriptors() throws IOException {
        stubTraining("echo $(nice) $NOTIFY_SOCKET >seen; timeout 60 sh -c 'until [ -e go ]; do sleep 0.1; done'");
        shell("NOTIFY_SOCKET=socket flock held ./lockstep 2>&1 | cat; flock --nonblock held ./lockstep");
        assertTrue(Files.exists(home.resolve(PENDING)));
        Files.createFile(home.resolve(PENDING).resolveSibling("go"));
        await().atMost(Duration.ofMinutes(1)).until(() -> !Files.exists(home.resolve(PENDING)));
        assertEquals("19\n", Files.readString(home.resolve(PENDING).resolveSibling("seen")));
        assertEquals(1, trainings());
        assertEquals(1, builds());
    }

    @Test
    void a_training_that_fails_is_tried_three_times() throws IOException {
        stubTraining("exit 1");
        shell("for i in 1 2 3 4; do LOCKSTEP_TRAINING=wait ./lockstep; done");
        assertEquals(3, trainings());
    }

    @Test
    void a_killed_training_is_repeated() throws IOException {
        stubTraining("[ -e killed ] || { touch killed; kill -9 $PPID; }");
        shell("for i in 1 2 3; do LOCKSTEP_TRAINING=wait ./lockstep; done");
        assertEquals(2, trainings());
    }

    @Test
    void the_training_of_an_earlier_build_does_not_count_for_the_next() throws IOException {
        stubTraining("cd ..; rm -r start; mkdir start; touch start/pending");
        shell("LOCKSTEP_TRAINING=wait ./lockstep");
        assertTrue(Files.exists(home.resolve(PENDING)));
    }

    @Test
    void the_training_can_be_disabled() throws IOException {
        stubTraining("");
        shell("LOCKSTEP_TRAINING=off ./lockstep; LOCKSTEP_NO_BUILD=1 LOCKSTEP_TRAINING=wait ./lockstep");
        assertEquals(0, trainings());
    }

    /// Makes the build leave the caches to be trained, and the training run a script in their directory.
    private void stubTraining(String commands) throws IOException {
        program("mvn", MAVEN + "3.10.3; " + BUILD + "; mkdir cli/target/start; touch cli/target/runs " + PENDING);
        // On a busy machine, a process of the idle class might not run in time.
        program("chrt", "");
        script(home.resolve("jdk/bin/java"), "case $* in *StartCaches*) echo >>../runs; " + commands + " ;; esac");
    }

    private int trainings() throws IOException {
        return Files.readAllLines(home.resolve("cli/target/runs")).size();
    }

    private void shell(String commands) {
        Peer.run(builder().command("bash", "-ec", commands), Duration.ofMinutes(1))
                .expectSuccess();
    }

    @Test
    void a_runtime_without_a_compiler_does_not_build() throws IOException {
        needNewJdk();
        jdk(home.resolve("jdk"), 250);
        Files.delete(home.resolve("jdk/bin/javac"));
        assertTrue(run().errors().contains("installing openjdk-250-jdk-headless"));
        // The runtime can still run an existing build.
        Files.createDirectories(home.resolve("cli/target"));
        Files.createFile(home.resolve("cli/target/built.stamp"));
        run().expectSuccess();
    }

    @Test
    void the_jdk_is_installed_from_the_distribution() throws IOException {
        needNewJdk();
        jdk(home.resolve("new"), 250);
        program(
                "apt-get",
                "case $* in *' install '*openjdk-250-jdk-headless)"
                        + " mkdir \"$HOME/.jdks\"; mv new \"$HOME/.jdks\" ;; esac");
        Peer.Result result = run().expectSuccess();
        assertTrue(result.errors().startsWith("lockstep: installing openjdk-250-jdk-headless\n"));
        assertEquals(1, builds());
    }

    @ParameterizedTest
    @CsvSource({"x86_64, jdk_x64_linux", "aarch64, jdk_aarch64_linux"})
    void the_vendor_jdk_is_the_fallback(String machine, String archive) throws IOException {
        needNewJdk();
        program("uname", "echo " + machine);
        trust(TOOLCHAIN, "sum=[0-9a-f]{64}", "sum=" + archiveOfJdk());
        Peer.Result result = run().expectSuccess();
        assertTrue(result.errors().contains("lockstep: downloading the JDK "), result.errors());
        assertTrue(Files.readString(user.resolve("urls")).contains(archive));
        assertEquals(1, builds());
    }

    @ParameterizedTest
    @ValueSource(strings = {"", "exit 18"})
    void a_jdk_with_a_wrong_checksum_is_discarded(String end) throws IOException {
        needNewJdk();
        archiveOfJdk();
        program("curl", DOWNLOAD + end);
        Peer.Result result = run();
        assertEquals(1, result.exit());
        assertTrue(
                result.errors()
                        .lines()
                        .toList()
                        .getLast()
                        .startsWith("lockstep: no JDK 250 or newer was found, and none could be"),
                result.errors());
        try (Stream<Path> left = Files.list(user.resolve(".jdks"))) {
            assertEquals(List.of(), left.toList());
        }
        assertFalse(Files.exists(home.resolve(BUILDS)));
    }

    /// This must also work when only the JDK can unpack the archive.
    @Test
    void an_old_maven_is_replaced_from_the_mirror_that_the_settings_name() throws IOException {
        program("mvn", MAVEN + "3.9.9; exit 1");
        String top = "apache-maven-3";
        script(directory.resolve(top).resolve("bin/mvn"), MAVEN + "3; " + BUILD);
        Path archive = user.resolve("archive");
        String jar = Path.of(System.getProperty("java.home"), "bin/jar").toString();
        script(home.resolve("jdk/bin/jar"), "exec " + jar + " \"$@\"");
        Peer.run(jar, "-cMf", archive.toString(), "-C", directory.toString(), top)
                .expectSuccess();
        trust(WRAPPER, "Sum=.*", "Sum=" + sum(archive));
        Files.createDirectories(user.resolve(".m2"));
        Files.writeString(user.resolve(".m2/settings.xml"), """
            <settings><mirrors>
              <!-- <mirror><mirrorOf>*</mirrorOf><url>http://comment</url></mirror>
              -->
              <mirror><url>http://other</url><mirrorOf>*,!central</mirrorOf></mirror>
              <mirror>
                <url>http://mirror.example/maven</url>
                <mirrorOf> external:* </mirrorOf>
              </mirror>
            </mirrors></settings>
            """);
        Peer.Result result = run().expectSuccess();
        assertTrue(result.errors().startsWith("lockstep: downloading apache-maven-3."));
        assertTrue(Files.readString(user.resolve("urls"))
                .startsWith("http://mirror.example/maven/org/apache/maven/apache-maven/"));
        assertEquals(1, builds());
    }

    /// Requires a JDK version that no machine has, so that the installed ones do not qualify.
    private void needNewJdk() throws IOException {
        trust(TOOLCHAIN, "needed=25", "needed=250");
    }

    private void trust(String file, String old, String replacement) throws IOException {
        Path path = home.resolve(file);
        Files.writeString(path, Files.readString(path).replaceAll(old, replacement));
    }

    /// Creates a JDK archive and returns its checksum.
    private String archiveOfJdk() throws IOException {
        jdk(directory.resolve("jdk-250"), 250);
        Path archive = user.resolve("archive");
        Peer.run("tar", "-czf", archive.toString(), "-C", directory.toString(), "jdk-250")
                .expectSuccess();
        return sum(archive);
    }

    private static String sum(Path file) {
        return Peer.run("sha256sum", file.toString()).expectSuccess().output().split(" ", 2)[0];
    }

    private static void jdk(Path jdk, int release) throws IOException {
        script(jdk.resolve("bin/java"), "exit 0");
        script(jdk.resolve("bin/javac"), "exit 0");
        Files.writeString(jdk.resolve("release"), "JAVA_VERSION=\"" + release + ".0.1\"\n");
    }

    private void program(String name, String text) throws IOException {
        script(home.resolve("bin").resolve(name), text);
    }

    private static void script(Path file, String text) throws IOException {
        Files.createDirectories(file.getParent());
        Files.writeString(file, "#!/bin/sh\n" + text + "\n");
        Peer.run("chmod", "+x", file.toString()).expectSuccess();
    }

    private long builds() throws IOException {
        Path builds = home.resolve(BUILDS);
        return Files.exists(builds) ? Files.readAllLines(builds).size() : 0;
    }

    private Peer.Result run() {
        return Peer.run(builder(), Duration.ofMinutes(1));
    }

    private ProcessBuilder builder() {
        ProcessBuilder builder = new ProcessBuilder(home.resolve("lockstep").toString()).directory(home.toFile());
        Map<String, String> environment = builder.environment();
        environment.put("JAVA_HOME", home.resolve("jdk").toString());
        environment.put("HOME", user.toString());
        environment.put("PATH", home.resolve("bin") + ":" + environment.get("PATH"));
        environment.remove("LOCKSTEP_NO_BUILD");
        environment.remove("LOCKSTEP_TRAINING");
        environment.remove("MVNW_REPOURL");
        environment.remove("MAVEN_USER_HOME");
        return builder;
    }
}
