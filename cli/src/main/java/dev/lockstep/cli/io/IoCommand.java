package dev.lockstep.cli.io;

import dev.lockstep.cli.img.ObjectArguments;
import dev.lockstep.cli.io.DiskOptions.Flag;
import dev.lockstep.io.Session;
import java.io.BufferedOutputStream;
import java.io.BufferedReader;
import java.io.FileDescriptor;
import java.io.FileOutputStream;
import java.io.IOException;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.nio.charset.StandardCharsets;
import java.util.List;
import java.util.concurrent.Callable;
import org.jspecify.annotations.Nullable;
import picocli.CommandLine.Command;
import picocli.CommandLine.Mixin;
import picocli.CommandLine.Option;
import picocli.CommandLine.Parameters;

/// `lockstep io`.
@Command(
        name = "io",
        description = {
            "Read and write a disk by hand or by script, with qemu-io's options, commands and output.",
            "",
            "Commands come from -c, or from standard input, one per line. The exit status is 1 if any of"
                    + " them fails. 'lockstep io -c help' lists them."
        },
        footer = {
            "",
            "Examples:",
            "  lockstep io -f raw -c 'write -P 0x41 0 64k' -c 'read -P 0x41 0 64k' disk.raw",
            "  lockstep io -r -c map disk.qcow2",
            "  echo 'read -v 0 512' | lockstep io nbd://server/disk"
        })
public final class IoCommand implements Callable<Integer> {
    /// Matches qemu-io's prompt, because scripts filter that string out before comparing output.
    private static final String PROMPT = "qemu-io> ";

    private static final int OUTPUT_BUFFER_BYTES = 64 << 10;

    @Mixin
    private ObjectArguments objects = new ObjectArguments();

    @Option(
            names = {"-c", "--cmd"},
            paramLabel = "COMMAND",
            description = "Run this command instead of reading standard input. May be repeated.")
    private List<String> commands = List.of();

    @Option(
            names = {"-f", "--format"},
            paramLabel = "FMT",
            description = "The image format. Default: raw for *.raw, or else detected.")
    private @Nullable String format;

    @Option(names = "--image-opts", description = "FILE is a list of options, as in driver=raw,file.filename=PATH.")
    private boolean imageOptions;

    @Option(
            names = {"-r", "--read-only"},
            description = "Open the image read-only.")
    private boolean readOnly;

    @Option(
            names = {"-s", "--snapshot"},
            description = "Do not modify FILE. Writes go to a temporary file.")
    private boolean snapshot;

    @Option(
            names = {"-C", "--copy-on-read"},
            description = "Copy data that is read from backing files into FILE.")
    private boolean copyOnRead;

    @Option(
            names = {"-n", "--nocache"},
            description = "The same as -t none.")
    private boolean noCache;

    @Option(
            names = {"-t", "--cache"},
            paramLabel = "MODE",
            description = "The cache mode: writethrough (the default), writeback, none, directsync or unsafe.")
    private String cache = "writethrough";

    @Option(
            names = {"-d", "--discard"},
            paramLabel = "MODE",
            description = "How to handle discard requests: unmap (the default) or ignore.")
    private String discard = "unmap";

    @Option(
            names = {"-U", "--force-share"},
            description = "With -r: allow other processes to write to the image.")
    private boolean forceShare;

    @Option(
            names = {"-i", "--aio"},
            paramLabel = "MODE",
            description =
                    "The I/O engine for direct I/O: threads, native or" + " io_uring, as with 'lockstep nbd --aio'.")
    private @Nullable String aio;

    @Option(
            names = {"-k", "--native-aio"},
            description = "The same as -i native.")
    private boolean nativeAio;

    @Option(
            names = {"-m", "--misalign"},
            description = "Ignored; accepted for compatibility with qemu-io.")
    private boolean ignored;

    @Option(
            names = {"-T", "--trace"},
            paramLabel = "WHAT",
            description = "Ignored; accepted for compatibility with qemu-io. Use -v for more logging.")
    @SuppressWarnings("UnusedVariable")
    private @Nullable String trace;

    @Parameters(index = "0", arity = "0..1", paramLabel = "FILE", description = "A path, an NBD URI or json:{...}.")
    private @Nullable String file;

    @Override
    public Integer call() throws IOException, InterruptedException {
        DiskOptions options = options();
        PrintStream output = new PrintStream(
                new BufferedOutputStream(new FileOutputStream(FileDescriptor.out), OUTPUT_BUFFER_BYTES),
                false,
                StandardCharsets.UTF_8);
        PrintStream errors = System.err;
        try (Session session = new Session(output, errors, new FileVerbs(options).all())) {
            if (file != null) {
                session.use(OpenDisk.open(file, "", options));
            }
            if (commands.isEmpty()) {
                runInteractively(session);
            } else {
                for (String command : commands) {
                    if (!session.isOver()) {
                        session.run(command);
                    }
                }
            }
            session.awaitBeside();
            return session.hasFailed() ? 1 : 0;
        }
    }

    private DiskOptions options() throws IOException {
        DiskOptions options = DiskOptions.NONE
                .with(objects.objects())
                .withFormat(format)
                .with(Flag.IMAGE_OPTIONS, imageOptions)
                .with(Flag.READ_ONLY, readOnly)
                .with(Flag.SNAPSHOT, snapshot)
                .with(Flag.COPY_ON_READ, copyOnRead)
                .with(Flag.FORCE_SHARE, forceShare)
                .withCache(noCache ? "none" : cache)
                .withDiscard(discard);
        String way = nativeAio ? "native" : aio;
        return way == null ? options : options.withAio(way);
    }

    private static void runInteractively(Session session) throws IOException, InterruptedException {
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        while (!session.isOver()) {
            session.print(PROMPT);
            String line = input.readLine();
            if (line == null) {
                return;
            }
            session.run(line);
        }
    }
}
