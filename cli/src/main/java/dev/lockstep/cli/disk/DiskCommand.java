package dev.lockstep.cli.disk;

import dev.lockstep.block.open.ImageName;
import dev.lockstep.cli.common.CommandGroup;
import dev.lockstep.cli.common.Converters;
import dev.lockstep.cli.img.ObjectArguments;
import dev.lockstep.image.Drivers;
import dev.lockstep.image.ImageText;
import dev.lockstep.image.switches.DiskRecords;
import dev.lockstep.image.switches.ImagePlace;
import dev.lockstep.image.switches.SwitchStore;
import dev.lockstep.qmp.Json;
import java.io.IOException;
import java.nio.file.Path;
import java.util.concurrent.Callable;
import java.util.regex.Matcher;
import org.jspecify.annotations.Nullable;
import picocli.CommandLine.Command;
import picocli.CommandLine.Mixin;
import picocli.CommandLine.Option;
import picocli.CommandLine.Parameters;
import tools.jackson.databind.node.ObjectNode;

/// `lockstep disk` and its subcommands.
@Command(
        name = "disk",
        description = {
            "Move, snapshot, merge or pull a disk while it is served.",
            "",
            "The server is 'lockstep nbd --monitor' or 'lockstep daemon'. Ctrl-C cancels a command. Exit status 0 means that its result is durable. After a crash, repeat the command."
        },
        subcommands = {
            DiskCommand.Status.class,
            DiskCommand.Move.class,
            DiskCommand.Snapshot.class,
            DiskCommand.Merge.class,
            DiskCommand.Pull.class,
            DiskCommand.Forget.class
        },
        footer = "%nExamples:%n  lockstep disk move --monitor unix:qmp.sock /mnt/ssd/vm1.qcow2")
public final class DiskCommand extends CommandGroup {
    @Command(
            name = "status",
            description = "Show each served disk's images and jobs.",
            footer = "%nExamples:%n  lockstep disk status --monitor unix:qmp.sock")
    static final class Status implements Callable<Integer> {
        @Mixin
        private DiskClient client = new DiskClient();

        @Override
        public Integer call() throws IOException, InterruptedException {
            client.printStatus();
            return 0;
        }
    }

    abstract static class Operation implements Callable<Integer> {
        @Mixin
        private DiskClient client = new DiskClient();

        @Option(
                names = {"-r", "--rate"},
                paramLabel = "RATE",
                description = "Copy at most RATE bytes per second.")
        private Converters.Bytes rate = new Converters.Bytes(0);

        @Option(names = "--decrypt", description = "Allow the data of an encrypted disk to be stored as plain text.")
        private boolean decrypt;

        /// Makes a file's name, or the paths in a URI, independent of the server's working directory.
        private static String absolute(String image) {
            return ImageName.hasProtocol(image)
                    ? image.replaceAll(
                            "(?i)(?<=[?&](socket|tls-psk-file|tls-certificates)=)(?!/|%2F|%00)",
                            Matcher.quoteReplacement(Path.of("").toUri().getRawPath()))
                    : Path.of(image).toAbsolutePath().toString();
        }

        /// Adds the arguments that only this operation has.
        void addArguments(ObjectNode request) {}

        int run(String type, @Nullable String image, @Nullable String format, boolean force)
                throws IOException, InterruptedException {
            ObjectNode request =
                    Json.object().put("type", type).put("speed", rate.count()).put("decrypt", decrypt);
            if (image != null) {
                boolean isQuorumBase = image.equals("quorum") && type.matches("merge|pull");
                request.put("image", isQuorumBase ? image : absolute(image));
            }
            addArguments(request);
            client.run((format == null ? request : request.put("format", format)).put("force", force));
            return 0;
        }
    }

    @Command(
            name = "move",
            description = "Copy the whole disk to another image, and continue there.",
            footer = "%nExamples:%n  lockstep disk move --monitor unix:qmp.sock --rate 100M /dev/vg0/vm1")
    static final class Move extends Operation {
        @Option(
                names = {"-O", "--format"},
                paramLabel = "FMT",
                description = "The new format. Default: TARGET's extension, raw on an NBD server, or else the disk's.")
        private @Nullable String format;

        @Option(names = "--force", description = "Overwrite TARGET although it contains data.")
        private boolean force;

        @Option(
                names = "--shallow",
                description = "Copy only the top image. TARGET gets the same backing image, and must be qcow2 or qed.")
        private boolean shallow;

        @Parameters(paramLabel = "TARGET", description = "A file, block device or NBD URI. A missing file is created.")
        private String target = "";

        @Override
        void addArguments(ObjectNode request) {
            if (shallow) {
                request.put("shallow", true);
            }
        }

        @Override
        public Integer call() throws IOException, InterruptedException {
            return run("move", target, format, force);
        }
    }

    @Command(
            name = "snapshot",
            description = "Keep the present image unchanged, and continue in a new overlay.",
            footer = "%nExamples:%n  lockstep disk snapshot --monitor unix:qmp.sock upgrade.qcow2")
    static final class Snapshot extends Operation {
        @Option(
                names = {"-O", "--format"},
                paramLabel = "FMT",
                description = "qcow2 (the default) or qed.")
        private @Nullable String format;

        @Option(names = "--force", description = "Overwrite OVERLAY although it contains data.")
        private boolean force;

        @Parameters(paramLabel = "OVERLAY", description = "A file, block device or NBD URI. A missing file is created.")
        private String overlay = "";

        @Override
        public Integer call() throws IOException, InterruptedException {
            return run("snapshot", overlay, format, force);
        }
    }

    @Command(
            name = "merge",
            description = "Write overlays into their base image, and continue there.",
            footer = "%nExamples:%n  lockstep disk merge --monitor unix:qmp.sock")
    static final class Merge extends Operation {
        @Option(
                names = "--base",
                paramLabel = "IMAGE",
                description = "The image to overwrite. Default: the one that the disk used before its snapshots.")
        private @Nullable String base;

        @Option(names = "--force", description = "Merge although this destroys other overlays of the base.")
        private boolean force;

        @Override
        public Integer call() throws IOException, InterruptedException {
            return run("merge", base, null, force);
        }
    }

    @Command(
            name = "pull",
            description = "Copy the backing images into the top image, which then stands alone.",
            footer = "%nExamples:%n  lockstep disk pull --monitor unix:qmp.sock --rate 50M")
    static final class Pull extends Operation {
        @Option(names = "--base", paramLabel = "IMAGE", description = "Keep this backing image and those below it.")
        private @Nullable String base;

        @Override
        public Integer call() throws IOException, InterruptedException {
            return run("pull", base, null, false);
        }
    }

    @Command(
            name = "forget",
            description =
                    "Make an image that a disk has left usable again, without the later writes. Stop its server first.",
            footer = "%nExamples:%n  lockstep disk forget vm1.qcow2")
    static final class Forget implements Callable<Integer> {
        @Parameters(
                paramLabel = "IMAGE",
                description = "The old image: a file, a URI, a quorum's name, or the name in an error message.")
        private String image = "";

        @Mixin
        private ObjectArguments objects = new ObjectArguments();

        @Override
        public Integer call() throws IOException {
            SwitchStore store = SwitchStore.HOST;
            DiskRecords records = new DiskRecords(store);
            if (!records.forget(ImagePlace.of(image))
                    && !records.forget(ImageText.parse(image), Drivers.all(objects.objects()))) {
                throw new IOException(
                        "cannot forget %s: no switch is recorded beside it or in %s. Check the name, and run the command as the server's user"
                                .formatted(image, store.directory()));
            }
            return 0;
        }
    }
}
