package dev.lockstep.cli.img;

import dev.lockstep.block.QemuLink;
import dev.lockstep.block.Urls;
import dev.lockstep.block.graph.EncryptionRule;
import dev.lockstep.block.open.BlankCheck;
import dev.lockstep.block.open.Numbers;
import dev.lockstep.block.open.OriginRecord;
import dev.lockstep.image.NeededFiles;
import dev.lockstep.image.NewFile;
import dev.lockstep.image.NewImage;
import dev.lockstep.image.UserObjects;
import dev.lockstep.image.switches.NamedImage;
import dev.lockstep.image.switches.NamedImage.Use;
import java.io.IOException;
import java.util.List;
import java.util.concurrent.Callable;
import org.jspecify.annotations.Nullable;
import picocli.CommandLine.Command;
import picocli.CommandLine.Mixin;
import picocli.CommandLine.Option;
import picocli.CommandLine.Parameters;

/// `lockstep img create`.
@Command(
        name = "create",
        description = {
            "Create an image. An existing file, device or export must be blank, or hold an empty image.",
            "",
            "With a backing file, SIZE is optional. '-o help' lists a format's options."
        },
        footer = {
            "",
            "Examples:",
            "  lockstep img create -f qcow2 disk.qcow2 20G",
            "  lockstep img create -f qcow2 -b base.qcow2 -F qcow2 disk.qcow2",
            "  lockstep img create -f qcow2 quorum:2/3:a.qcow2:b.qcow2:c.qcow2 20G",
            "  lockstep img create -f overlay -b base.raw -F raw disk.map"
        })
final class CreateCommand implements Callable<Integer> {
    @Mixin
    private ObjectArguments objects = new ObjectArguments();

    @Option(
            names = {"-f", "--format"},
            paramLabel = "FMT",
            description = "The format: qcow2, vmdk, vhdx, vpc (VHD), vdi, qed, luks, overlay, parallels,"
                    + " qcow, or raw (the default).")
    private String format = "raw";

    @Option(
            names = {"-o", "--options"},
            paramLabel = "OPTIONS",
            description = "Options of the format, as in cluster_size=128k,lazy_refcounts=on.")
    private List<String> options = List.of();

    @Option(
            names = {"-b", "--backing"},
            paramLabel = "FILE",
            description = "The backing file, which supplies the data that the image has not overwritten.")
    private @Nullable String backing;

    @Option(
            names = {"-F", "--backing-format"},
            paramLabel = "FMT",
            description = "The backing file's format.")
    private @Nullable String backingFormat;

    @Option(
            names = {"-u", "--backing-unsafe"},
            description = "Accept a backing file that cannot be opened.")
    private boolean unsafe;

    @Option(names = "--decrypt", description = "Allow an overlay of an encrypted disk to store its data as plain text.")
    private boolean decrypt;

    @Option(
            names = {"-q", "--quiet"},
            description = "Print only errors.")
    private boolean quiet;

    @Option(names = "--force", description = "Overwrite FILE, its data file or its extents although they contain data.")
    private boolean force;

    @Parameters(index = "0", arity = "0..1", paramLabel = "FILE", description = "The image.")
    private @Nullable String file;

    @Parameters(index = "1", arity = "0..1", paramLabel = "SIZE", description = "The virtual size.")
    private @Nullable String size;

    @Override
    public Integer call() throws IOException {
        long bytes = size == null ? -1 : Numbers.bytes("SIZE", size);
        NewImage.Request request = new NewImage.Request(format, options, bytes, backing, backingFormat);
        UserObjects defined = objects.objects();
        if (request.isHelp()) {
            System.out.print(NewImage.help(format));
            return 0;
        }
        if (file == null) {
            throw new IOException("FILE is missing");
        }
        if (size != null && request.hasSizeOption()) {
            throw new IOException("the size is given twice; omit SIZE or '-o size'");
        }
        NeededFiles needed = new NeededFiles();
        NewBacking below = new NewBacking(file, unsafe, defined, needed);
        NewImage image = NewImage.of(request, below);
        if (!below.encrypted().isEmpty() && !image.isEncrypted() && !decrypt && !QemuLink.isUsed()) {
            throw EncryptionRule.refusal(
                    file,
                    "Pass -f qcow2 -o encrypt.format=luks,encrypt.key-secret=ID to encrypt it, or --decrypt to allow that");
        }
        if (!quiet) {
            System.out.println(Urls.redact(image.announcement(file)));
        }
        NewFile.of(file, Images.inherited(false, "writeback", false))
                .with(BlankCheck.of(force, "--force"))
                .createZeroed(image, needed);
        NamedImage.check(file, Use.OVERWRITE);
        OriginRecord.create(file, below.sources());
        return 0;
    }
}
