package dev.lockstep.cli.img;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.file.FileOptions.Aio;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.open.BlankCheck;
import dev.lockstep.block.open.Inherited;
import dev.lockstep.block.open.Numbers;
import dev.lockstep.image.OpenImage;
import dev.lockstep.image.switches.NamedImage;
import dev.lockstep.image.switches.NamedImage.Use;
import java.io.IOException;
import java.util.concurrent.Callable;
import picocli.CommandLine.Command;
import picocli.CommandLine.Mixin;
import picocli.CommandLine.Option;

/// `lockstep img bench`.
@Command(
        name = "bench",
        description = "Benchmark sequential reads or writes on an image.",
        footer = {"", "Example:", "  lockstep img bench -d 32 -s 64k -t none disk.qcow2"})
final class BenchCommand implements Callable<Integer> {
    private static final double NANOS_PER_SECOND = 1e9;

    @Mixin
    private ImageFile image = new ImageFile();

    @Option(
            names = {"-c", "--count"},
            paramLabel = "COUNT",
            description = "The number of requests. Default: 75000.")
    private int count = 75_000;

    @Option(
            names = {"-d", "--depth"},
            paramLabel = "DEPTH",
            description = "The queue depth. Default: 64.")
    private int depth = 64;

    @Option(
            names = "--flush-interval",
            paramLabel = "N",
            description = "With -w: drain the queue and flush after every N requests.")
    private int flushInterval;

    @Option(names = "--no-drain", description = "Flush without draining the queue.")
    private boolean noDrain;

    @Option(
            names = {"-i", "--aio"},
            paramLabel = "AIO",
            description = "The method for direct I/O: threads, native or io_uring, as with 'lockstep nbd --aio'.")
    private Aio aio = Aio.AUTO;

    @Option(
            names = {"-n", "--native"},
            description = "The same as -i native.")
    private boolean nativeAio;

    @Option(
            names = {"-o", "--offset"},
            paramLabel = "OFFSET",
            description = "The offset of the first request. Default: 0.")
    private String offset = "0";

    @Option(names = "--pattern", paramLabel = "BYTE", description = "The byte value to write. Default: 0.")
    private int pattern;

    @Option(
            names = {"-q", "--quiet"},
            description = "Print only errors.")
    private boolean quiet;

    @Option(
            names = {"-s", "--buffer-size"},
            paramLabel = "SIZE",
            description = "The request size. Default: 4k.")
    private String buffer = "4k";

    @Option(
            names = {"-S", "--step-size"},
            paramLabel = "SIZE",
            description = "The distance between request offsets. Default: the request size.")
    private String step = "";

    @Option(
            names = {"-t", "--cache"},
            paramLabel = "CACHE",
            description = "The cache mode. Default: writeback.")
    private String cache = "writeback";

    @Option(
            names = {"-w", "--write"},
            description = "Write instead of reading.")
    private boolean write;

    @Option(names = "--force", description = "Let -w overwrite an image that contains data.")
    private boolean force;

    @Option(
            names = {"-U", "--force-share"},
            description = "Open the image even if another process is writing to it. Not with -w.")
    private boolean forceShare;

    @Override
    public Integer call() throws IOException {
        Bench.Plan plan = plan();
        NamedImage.check(image.spec(), write ? Use.WRITE : Use.READ);
        Inherited how = Images.inherited(!write, cache, forceShare).with(nativeAio ? Aio.NATIVE : aio);
        try (OpenImage opened = Images.openAs(image.spec(), how, cache)) {
            Gate gate = opened.connect(!write);
            if (write) {
                BlankCheck.of(force, "--force").requireZeroes(gate, image.spec().text(), 0, gate.size());
            }
            print(plan.announcement());
            long nanos = new Bench(gate, plan).run();
            print("Run completed in %3.3f seconds.".formatted(nanos / NANOS_PER_SECOND));
        }
        return 0;
    }

    private void print(String text) {
        if (!quiet) {
            System.out.println(text);
        }
    }

    private Bench.Plan plan() throws BlockException {
        long bytes = Numbers.bytes("-s", buffer);
        long stepBytes = step.isEmpty() ? bytes : Numbers.bytes("-S", step);
        require(count >= 0, "-c must not be negative");
        require(depth > 0 && depth <= Bench.DEPTH_MAX, "-d must be from 1 to " + Bench.DEPTH_MAX);
        require(bytes > 0 && bytes <= Bench.BYTES_MAX, "-s must be from 1 to 64M");
        require(bytes * depth <= Bench.TOTAL_BYTES_MAX, "-s times -d must not exceed 1G");
        require(stepBytes <= Integer.MAX_VALUE, "-S must be less than 2G");
        require(pattern >= 0 && pattern <= 255, "--pattern must be from 0 to 255");
        require(write || !force, "--force needs -w");
        require(flushInterval >= 0, "--flush-interval must not be negative");
        require(flushInterval == 0 || write, "--flush-interval needs -w");
        require(flushInterval == 0 || flushInterval >= depth, "--flush-interval must be at least -d");
        return new Bench.Plan(
                write,
                count,
                depth,
                (int) bytes,
                Numbers.bytes("-o", offset),
                stepBytes,
                (byte) pattern,
                flushInterval,
                !noDrain);
    }

    private static void require(boolean fulfilled, String rule) throws BlockException {
        if (!fulfilled) {
            throw new BlockException(Kind.INVALID, rule);
        }
    }
}
