package dev.lockstep.it.combination;

import static dev.lockstep.it.combination.Dimension.CACHE;
import static dev.lockstep.it.combination.Dimension.CONTENT;
import static dev.lockstep.it.combination.Dimension.ENDING;
import static dev.lockstep.it.combination.Dimension.OPERATION;
import static dev.lockstep.it.combination.Dimension.SECOND;
import static dev.lockstep.it.combination.Dimension.STACK;

import dev.lockstep.block.Closer;
import dev.lockstep.block.Host;
import dev.lockstep.block.Seeds;
import java.io.IOException;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Random;

/// Runs one case, and owns its resources.
final class Scenario implements AutoCloseable {

    final Case chosen;
    final Random random;
    final Path directory;
    final Drive drive;
    final Storage storage;
    final Images images;
    final CrashPoint crash;
    boolean hasFaultReachedGuest;
    private final Closer resources = new Closer();
    private final Closer hardware = resources.add(new Closer());
    private final List<Result> results = new ArrayList<>();
    private volatile String step = "start";

    private record Result(String view, Image image, Model model) {}

    Scenario(Case chosen, Path directory, CrashPoint crash) throws IOException {
        this.crash = crash;
        this.chosen = chosen;
        this.directory = directory;
        random = Seeds.scrambled(31 * Seeds.get() + chosen.toString().hashCode());
        hardware.add(() -> Host.outcome("rm", "-rf", "--one-file-system", directory.toString()));
        drive = hardware.add(new Drive(directory));
        storage = hardware.add(new Storage(chosen, directory, drive));
        images = new Images(chosen, random, storage, directory);
    }

    void run() throws Exception {
        drive.format();
        Stack stack = Dimension.constant(Stack.Kind.class, chosen.get(STACK)).create(this);
        stack.start();
        storage.sync();
        stack.work();
        // With copy-on-read, a complete read leaves nothing in the backing image for the operation to miss.
        if (random.nextBoolean()) {
            stack.verify();
        }

        begin("operation");
        Dimension.constant(Operation.class, chosen.get(OPERATION)).apply(stack);
        if (!images.has(chosen.get(SECOND))) {
            Operation.CONVERT.apply(stack);
        }
        stack.verify();
        stack.work();

        begin("ending");
        Dimension.constant(Ending.class, chosen.get(ENDING)).apply(stack);
        if (chosen.is(CACHE, "unsafe")) {
            storage.sync();
        }
        // After a stop, the power cut shows whether the server has flushed.
        drive.cutPower();
        stack.abandon();
        storage.restart();

        begin("reopening");
        stack.verifyStored();
        for (Result result : results) {
            if (chosen.is(OPERATION, "stream")) {
                images.forgetSwitch(result.image);
            }
            images.verify(result.view, result.image, result.model);
        }
    }

    /// Returns the step that is running, or that has failed.
    String step() {
        return step;
    }

    private void begin(String next) {
        step = next;
        System.out.println("--- " + next);
    }

    /// Requires an image to match a model when it is reopened after the ending.
    void expect(String view, Image image, Model model) {
        results.add(new Result(view, image, model));
    }

    Server server(String name) {
        return resources.add(new Server(directory, name));
    }

    Guest connect(String uri, Model model) throws IOException {
        return resources.add(new Guest(chosen, random, uri, model));
    }

    /// Compares an export with a model.
    void verify(String uri, Model model) throws IOException {
        try (Guest reader = new Guest(chosen, random, uri, model)) {
            reader.verify();
        }
    }

    /// Returns the contents of a disk before the first request.
    byte[] initialContent(int size) {
        byte[] content = chosen.is(CONTENT, "data", "mixed") ? Guest.noise(random, size) : new byte[size];
        for (int i = 0; i < 6 && chosen.is(CONTENT, "mixed"); i++) {
            int from = random.nextInt(size);
            Arrays.fill(content, from, Math.min(size, from + random.nextInt(size / 4)), (byte) 0);
        }
        return content;
    }

    /// Removes the mounts and devices of a case that is still running. Any thread may call this.
    void releaseStorage() {
        try {
            hardware.close();
        } catch (IOException e) {
            e.printStackTrace(System.err);
        }
    }

    @Override
    public void close() throws IOException {
        resources.close();
    }
}
