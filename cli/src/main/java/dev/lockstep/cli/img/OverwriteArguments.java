package dev.lockstep.cli.img;

import dev.lockstep.block.QemuLink;
import dev.lockstep.block.open.BlankCheck;
import dev.lockstep.image.FileReplacement;
import picocli.CommandLine.Option;

/// The options that let a copy overwrite data.
public final class OverwriteArguments {
    @Option(
            names = "--force",
            description = "Overwrite a target that contains data. A file is replaced when the copy is complete.")
    private boolean force;

    @Option(
            names = FileReplacement.IN_PLACE,
            description = "As --force, but write directly to a file. This needs no space for a second file, and keeps"
                    + " hard links. The old data is lost even if the copy fails.")
    private boolean inPlace;

    /// Returns the check of the target, which a signal cancels.
    public BlankCheck check(Interruption interruption) {
        return new BlankCheck(force || isInPlace(), "--force", interruption::check);
    }

    /// Whether a file keeps its inode. libvirt creates and labels the file before it runs qemu-img.
    boolean isInPlace() {
        return inPlace || QemuLink.isUsed();
    }
}
