package dev.lockstep.it.combination;

import dev.lockstep.block.Host;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Random;

/// The step of an operation at which a server process stops. `rigs/stop-at-step.c` defines the steps.
final class CrashPoint {
    /// About as many steps as an operation has. A later one stands for a crash after the operation.
    private static final int RANDOM_STEPS = 32;

    private static Path library;

    private int step;
    private Path link;
    private String call = "";

    /// Creates a crash point at a step, counted from 1, or at a random one for 0.
    CrashPoint(int step) {
        this.step = step;
    }

    /// Returns the variables that the server needs, as arguments of `env`.
    String environment(Path directory) throws Exception {
        link = directory.resolve("step");
        return "LD_PRELOAD=%s STOP_AT_STEP=%s".formatted(library(), link);
    }

    private static synchronized Path library() throws Exception {
        if (library == null) {
            Path built = Files.createTempFile(Path.of("target").toAbsolutePath(), "stop-at-step", ".so");
            Host.run("gcc", "-shared", "-fPIC", "-o", built.toString(), "rigs/stop-at-step.c");
            library = built;
        }
        return library;
    }

    void arm(Random random) throws IOException {
        int drawn = 1 + random.nextInt(RANDOM_STEPS);
        step = step == 0 ? drawn : step;
        Files.createSymbolicLink(link, Path.of("" + step));
    }

    void disarm() throws IOException {
        Files.delete(link);
    }

    boolean isReached() throws IOException {
        Path reached = Path.of(link + ".reached");
        if (Files.isSymbolicLink(reached)) {
            call = Files.readSymbolicLink(reached).toString();
        }
        return !call.isEmpty();
    }

    @Override
    public String toString() {
        return link == null ? "" : " -Dlockstep.step=%d (%s)".formatted(step, call.isEmpty() ? "not reached" : call);
    }
}
