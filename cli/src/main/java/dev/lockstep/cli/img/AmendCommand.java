package dev.lockstep.cli.img;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.format.CheckResult;
import dev.lockstep.block.format.Repair;
import dev.lockstep.block.open.Option.Text;
import dev.lockstep.block.open.OptionReader;
import dev.lockstep.block.open.Referrer;
import dev.lockstep.block.qcow2.Amendment;
import dev.lockstep.block.qcow2.Qcow2Device;
import dev.lockstep.block.qcow2.check.Qcow2Checker;
import dev.lockstep.block.qcow2.layout.Header;
import dev.lockstep.image.BaseRule;
import dev.lockstep.image.ContainerFile;
import dev.lockstep.image.ImageSpec;
import dev.lockstep.image.NewImage;
import dev.lockstep.image.NewQcow2;
import dev.lockstep.image.OpenImage;
import dev.lockstep.image.OverlayRecords;
import dev.lockstep.image.PasswordChange;
import dev.lockstep.image.switches.NamedImage;
import dev.lockstep.image.switches.NamedImage.Use;
import java.io.IOException;
import java.util.List;
import java.util.Objects;
import java.util.concurrent.Callable;
import org.jspecify.annotations.Nullable;
import picocli.CommandLine.Command;
import picocli.CommandLine.Mixin;
import picocli.CommandLine.Option;
import picocli.CommandLine.Parameters;

/// `lockstep img amend`.
@Command(
        name = "amend",
        description = {
            "Change the options of a qcow2 image, or the passwords of an encrypted image.",
            "",
            "To change the backing file, use 'lockstep img rebase'. To change an option that '-o help' "
                    + "does not list, convert the image."
        },
        footer = {
            "",
            "Examples:",
            "  lockstep img amend -o help disk.qcow2",
            "  lockstep img amend -o compat=1.1,lazy_refcounts=on disk.qcow2",
            "  lockstep img amend --object secret,id=old,file=a --object secret,id=new,file=b \\",
            "      -o encrypt.state=active,encrypt.new-secret=new \\",
            "      --image-opts driver=qcow2,encrypt.key-secret=old,file.filename=disk.qcow2"
        })
final class AmendCommand implements Callable<Integer> {
    private static final String HELP = """
        Amend options for 'qcow2':
          compat=<str>           - v2 (0.10) or v3 (1.1)
          data_file=<str>        - File name of the external data file
          data_file_raw=<bool>   - off: stop keeping the external data file valid as a raw image
          lazy_refcounts=<bool>  - Postpone refcount updates
          refcount_bits=<num>    - A power of two from 1 to 64
          size=<size>            - Virtual disk size
        Amend options for 'luks', and with 'encrypt.' before each for an encrypted 'qcow2':
        """ + PasswordChange.HELP;

    /// Options that can only be set at creation.
    private static final List<String> FIXED =
            List.of("cluster_size", "compression_type", "encryption", "extended_l2", "nocow", "preallocation");

    /// The requested changes.
    ///
    /// @param version 0 to keep it
    /// @param refcountBits the refcount width, or 0 to keep it
    /// @param bytes the disk size, or -1 to keep it
    private record Wanted(
            int version,
            int refcountBits,
            long bytes,
            @Nullable Boolean lazyRefcounts,
            @Nullable String dataFile,
            @Nullable Boolean rawDataFile) {
        Amendment upwards(Header before) {
            return new Amendment(version > before.version() ? version : null, lazyRefcounts, dataFile, rawDataFile);
        }
    }

    @Mixin
    private ImageArguments image = new ImageArguments();

    @Option(
            names = "-o",
            required = true,
            paramLabel = "OPTIONS",
            description = "The options to change, as in size=20G,compat=1.1. '-o help' lists them.")
    private List<String> options = List.of();

    @Option(
            names = {"-t", "--cache"},
            paramLabel = "CACHE",
            description = "The cache mode. Default: writeback.")
    private String cache = "writeback";

    @Option(
            names = {"-p", "--progress"},
            description = "Accepted for compatibility; no progress is shown.")
    private boolean ignored;

    @Option(
            names = {"-q", "--quiet"},
            description = "Print only errors.")
    private boolean unusedQuiet;

    @Option(
            names = "--force",
            description = "Allow overwriting a key slot, and removing the last password, which makes the image "
                    + "permanently unreadable.")
    private boolean force;

    @Parameters(index = "0", arity = "0..1", paramLabel = "FILE", description = "The image.")
    private @Nullable String file;

    @Override
    public Integer call() throws IOException {
        NewImage.Request request = new NewImage.Request("qcow2", options, -1, null, null);
        if (request.isHelp()) {
            System.out.print(HELP);
            return 0;
        }
        if (file == null) {
            throw new IOException("FILE is missing");
        }
        NamedImage.check(image.spec(file), Use.MAINTAIN);
        OptionReader reader = request.reader();
        boolean passwords = changePasswords(file, reader);
        if (!passwords) {
            Header before = header(file);
            amend(file, before, wanted(reader, before));
        }
        return 0;
    }

    /// Applies password options, which cannot be combined with others. Returns whether there were any.
    private boolean changePasswords(String name, OptionReader reader) throws IOException {
        ImageSpec spec = image.spec(name);
        try (ContainerFile container = ContainerFile.open(spec, Images.inherited(false, cache, false))) {
            boolean luks = container.format().equals("luks");
            if (!luks && !reader.isGroup("encrypt")) {
                return false;
            }
            OptionReader options = luks ? reader : reader.group("encrypt");
            long place = luks ? 0 : PasswordChange.placeInQcow2(container.gate());
            String key = options.whole("key-secret");
            if (!(spec.tree().find(key) instanceof Text(String secret))) {
                throw options.invalid(
                        "a password that opens the image is required: --image-opts ...,%s=ID,file.filename=FILE"
                                .formatted(key));
            }
            PasswordChange change = PasswordChange.read(options, secret, spec.objects(), force);
            reader.finish();
            change.apply(container.gate(), place);
            return true;
        }
    }

    private Header header(String name) throws IOException {
        try (ContainerFile container = ContainerFile.open(image.spec(name), Images.inherited(true, cache, false))) {
            if (!container.format().equals("qcow2")) {
                throw new BlockException(
                        Kind.UNSUPPORTED,
                        "%s is a %s image: only qcow2 images can be amended".formatted(name, container.format()));
            }
            return Qcow2Device.header(container.gate());
        }
    }

    private static Wanted wanted(OptionReader reader, Header before) throws BlockException {
        if (reader.has("backing_file") || reader.has("backing_fmt")) {
            throw reader.invalid("use 'lockstep img rebase' to change the backing file");
        }
        for (String fixed : FIXED) {
            if (reader.has(fixed)) {
                throw reader.invalid("'%s' can only be set when an image is created".formatted(fixed));
            }
        }
        if (reader.has("size") && reader.text("size").startsWith("+")) {
            throw reader.invalid("'size' is the new size, not a difference; to add space, use 'lockstep img resize'");
        }
        Wanted wanted = new Wanted(
                reader.has("compat") ? NewQcow2.version(reader, reader.text("compat")) : 0,
                (int) reader.number("refcount_bits", 1, 64, 0),
                reader.bytes("size", -1),
                reader.has("lazy_refcounts") ? reader.bool("lazy_refcounts", false) : null,
                reader.textOrNull("data_file"),
                reader.has("data_file_raw") ? reader.bool("data_file_raw", false) : null);
        reader.finish();
        check(reader, wanted, before);
        return wanted;
    }

    private static void check(OptionReader reader, Wanted wanted, Header before) throws BlockException {
        int version = wanted.version == 0 ? before.version() : wanted.version;
        int bits = wanted.refcountBits == 0 ? 1 << before.refcountOrder() : wanted.refcountBits;
        if (Integer.bitCount(bits) != 1) {
            throw reader.invalid("'refcount_bits' must be a power of two, not %d".formatted(bits));
        }
        if (version < 3 && bits != 1 << Header.REFCOUNT_ORDER_DEFAULT) {
            throw reader.invalid("compat=0.10 needs refcount_bits=16");
        }
        if (version < 3 && Boolean.TRUE.equals(wanted.lazyRefcounts)) {
            throw reader.invalid("lazy_refcounts needs compat=1.1");
        }
    }

    /// Version 3 features are enabled after an upgrade and disabled before a downgrade.
    private void amend(String name, Header before, Wanted wanted) throws IOException {
        if (wanted.bytes >= 0 && wanted.bytes != before.size()) {
            BaseRule.check(image.spec(name).tree(), List.of());
        }
        try (OpenImage opened = Images.openToResize(image.spec(name), cache)) {
            Qcow2Device device = device(opened);
            if (wanted.dataFile != null) {
                OverlayRecords.addDataFile(Referrer.of(opened.graph(), opened.image(), null), wanted.dataFile);
            }
            device.amend(wanted.upwards(before));
            if (wanted.bytes >= 0 && wanted.bytes != device.size()) {
                device.resize(wanted.bytes);
            }
        }
        if (wanted.refcountBits != 0 && wanted.refcountBits != 1 << before.refcountOrder()) {
            try (ContainerFile container =
                    ContainerFile.open(image.spec(name), Images.inherited(false, cache, false))) {
                Qcow2Checker.changeRefcountWidth(container.gate(), wanted.refcountBits);
            }
        }
        if (wanted.version != 0 && wanted.version < before.version()) {
            try (OpenImage opened = Images.openToResize(image.spec(name), cache)) {
                device(opened).amend(Amendment.ofVersion(wanted.version));
            }
            if (before.snapshotCount() > 0) {
                releaseLeaks(name);
            }
        }
    }

    /// Frees the clusters that were preallocated for zero clusters in snapshots.
    private void releaseLeaks(String name) throws IOException {
        try (ContainerFile container = ContainerFile.open(image.spec(name), Images.inherited(false, cache, false))) {
            CheckResult _ = Qcow2Checker.check(container.gate(), Repair.LEAKS, _ -> {});
        }
    }

    private static Qcow2Device device(OpenImage opened) {
        return (Qcow2Device) Objects.requireNonNull(opened.image().bare());
    }
}
