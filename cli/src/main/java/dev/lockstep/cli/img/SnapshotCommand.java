package dev.lockstep.cli.img;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.qcow2.Qcow2Device;
import dev.lockstep.block.qcow2.layout.SnapshotEntry;
import dev.lockstep.image.ContainerFile;
import dev.lockstep.image.OpenImage;
import dev.lockstep.image.QcowFacts;
import dev.lockstep.image.switches.NamedImage;
import dev.lockstep.image.switches.NamedImage.Use;
import java.io.IOException;
import java.time.Instant;
import java.util.List;
import java.util.concurrent.Callable;
import org.jspecify.annotations.Nullable;
import picocli.CommandLine.ArgGroup;
import picocli.CommandLine.Command;
import picocli.CommandLine.Mixin;
import picocli.CommandLine.Option;

/// `lockstep img snapshot`.
@Command(
        name = "snapshot",
        description = {
            "List, create, apply or delete internal snapshots.",
            "",
            "Only qcow2 images have internal snapshots. Warning: -a discards all writes since the snapshot."
        },
        footer = {
            "",
            "Examples:",
            "  lockstep img snapshot -l disk.qcow2",
            "  lockstep img snapshot -c before-upgrade disk.qcow2"
        })
final class SnapshotCommand implements Callable<Integer> {
    /// The mutually exclusive actions. The default is to list.
    static final class Action {
        @Option(
                names = {"-l", "--list"},
                description = "List the snapshots (the default).")
        private boolean ignored;

        @Option(
                names = {"-c", "--create"},
                paramLabel = "TAG",
                description = "Create a snapshot.")
        private @Nullable String create;

        @Option(
                names = {"-a", "--apply"},
                paramLabel = "SNAPSHOT",
                description = "Revert the image to the snapshot with this ID or tag.")
        private @Nullable String apply;

        @Option(
                names = {"-d", "--delete"},
                paramLabel = "TAG",
                description = "Delete the snapshot with this tag.")
        private @Nullable String delete;

        private boolean changes() {
            return create != null || apply != null || delete != null;
        }
    }

    @Mixin
    private ImageFile image = new ImageFile();

    @ArgGroup
    private Action action = new Action();

    @Option(
            names = {"-q", "--quiet"},
            description = "Print only errors.")
    private boolean quiet;

    @Option(
            names = {"-U", "--force-share"},
            description = "Open the image even if another process is writing to it.")
    private boolean forceShare;

    @Override
    public Integer call() throws IOException {
        if (action.changes()) {
            change();
        } else {
            list();
        }
        return 0;
    }

    private void list() throws IOException {
        try (ContainerFile container =
                ContainerFile.open(image.spec(), Images.inherited(true, "writeback", forceShare))) {
            if (!container.format().equals("qcow2")) {
                return;
            }
            List<SnapshotEntry> snapshots = QcowFacts.read(container.gate()).snapshots();
            if (!quiet && !snapshots.isEmpty()) {
                System.out.print(SnapshotTable.of(snapshots));
            }
        }
    }

    private void change() throws IOException {
        // Only a revert changes the disk's data.
        NamedImage.check(image.spec(), action.apply == null ? Use.MAINTAIN : Use.WRITE);
        try (OpenImage opened = Images.openToResize(image.spec(), "writeback")) {
            Qcow2Device device = opened.find(Qcow2Device.class);
            if (device == null) {
                throw hasNone(opened.image().driver());
            }
            if (action.create != null) {
                SnapshotEntry _ = device.createSnapshot(action.create, Instant.now());
            }
            if (action.apply != null) {
                SnapshotEntry _ = device.applySnapshot(action.apply);
            }
            if (action.delete != null) {
                SnapshotEntry _ = device.deleteSnapshot(action.delete);
            }
            device.flush();
        }
    }

    private BlockException hasNone(String format) {
        return new BlockException(
                Kind.UNSUPPORTED,
                "%s is a %s image, but only qcow2 images have internal snapshots".formatted(image.name(), format));
    }
}
