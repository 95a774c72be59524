package dev.lockstep.it.runner;

import static java.util.stream.Collectors.joining;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.UUID;

/// One process of a run.
sealed interface Job {
    String name();

    /// Returns the group of `it/gate.txt` to which the job's CPU time is charged.
    String group();

    /// Returns the command. Tests write their outcomes to the given file.
    ProcessBuilder command(Path outcomes) throws IOException;

    /// The build, a static check or a download, which passes if its exit status is 0.
    record Step(String name, String group, List<String> arguments) implements Job {
        @Override
        public ProcessBuilder command(Path outcomes) {
            return new ProcessBuilder(new ArrayList<>(arguments));
        }
    }

    /// A JVM with tests of one module.
    ///
    /// @param properties its system properties, by their full names
    /// @param seconds its expected duration
    record Tests(String group, List<Selection> selections, Map<String, String> properties, int seconds) implements Job {
        /// The file in which the build lists a module's dependencies, once the module is complete.
        static final String CLASS_PATH = "target/test-classpath.txt";

        /// Most JVMs of the tests exit before C2 or a parallel collector pays off.
        private static final String BRIEF_JVM =
                "-XX:TieredStopAtLevel=1 -XX:+UseSerialGC -XX:+UseTransparentHugePages -Xlog:pagesize=off";

        /// Saves about 5 % of the program's CPU time in the system tests.
        private static final String QUICK_START =
                " -XX:CompileThresholdScaling=3 -XX:-BytecodeVerificationRemote -XX:ArchiveRelocationMode=0 -XX:-AOTReplayTraining";

        @Override
        public String name() {
            Selection first = selections.getFirst();
            return hasOneClass()
                    ? new Selection(first.type(), List.of("*"), first.properties()).toString()
                    : Path.of("").toAbsolutePath().relativize(module()) + " (" + group + ")";
        }

        Path module() {
            return selections.getFirst().type().module();
        }

        boolean hasOneClass() {
            return selections.stream().map(Selection::type).distinct().count() == 1;
        }

        boolean runsAlone() {
            return hasOneClass() && selections.getFirst().type().runsAlone();
        }

        /// Returns the part of this job that belongs to the class with the given full name.
        Tests only(String type) {
            return new Tests(
                    group,
                    selections.stream()
                            .filter(it -> it.type().name().equals(type))
                            .toList(),
                    properties,
                    seconds);
        }

        @Override
        public ProcessBuilder command(Path outcomes) throws IOException {
            boolean shipped = Boolean.parseBoolean(properties.get("lockstep.soak"));
            Path target = module().resolve("target");
            String libraries = Files.readString(module().resolve(CLASS_PATH));
            List<String> command = new ArrayList<>(List.of(
                    System.getProperty("java.home") + "/bin/java",
                    "-ea",
                    // An assertion in the JDK's HTTP client fails on etcd's error responses.
                    "-da:jdk...",
                    "--enable-native-access=ALL-UNNAMED",
                    "--sun-misc-unsafe-memory-access=allow",
                    "--add-opens=java.base/java.lang=ALL-UNNAMED",
                    "-XX:ReservedCodeCacheSize=240m"));
            // A system test's own JVM is not the program's, and its C2 would take a core from the servers.
            if (!shipped || selections.getFirst().type().isSystemTest()) {
                command.addAll(List.of(BRIEF_JVM.split(" ")));
            }
            for (String library : libraries.split(":", -1)) {
                if (library.contains("/org.jacoco.agent/")) {
                    command.add(
                            "-javaagent:" + library + "=destfile=" + target + "/jacoco.exec,includes=dev/lockstep/**");
                }
            }
            properties.forEach((name, value) -> command.add("-D" + name + "=" + value));
            command.addAll(List.of(
                    "-cp",
                    target + "/test-classes:" + target + "/classes:" + libraries,
                    "dev.lockstep.block.TestJvm",
                    outcomes.toString()));
            selections.forEach(it -> command.add(it.type().name() + "#"
                    + it.methods().stream().map(Selection::toRegex).collect(joining("|"))));

            ProcessBuilder builder = new ProcessBuilder(command).directory(module().toFile());
            builder.environment().put("LOCKSTEP_JAVA_OPTS", shipped ? "" : BRIEF_JVM + QUICK_START);
            builder.environment().put("LOCKSTEP_GUEST_SOCKET", target + "/no-libvirt");
            builder.environment().put("LOCKSTEP_STATE_DIR", target + "/state/" + UUID.randomUUID());
            // No test cuts the power of etcd's drive, and a sync can wait for seconds behind the writes of other tests.
            builder.environment().put("ETCD_UNSAFE_NO_FSYNC", "true");
            return builder;
        }
    }
}
