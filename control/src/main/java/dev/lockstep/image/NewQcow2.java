package dev.lockstep.image;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.open.OptionReader;
import dev.lockstep.block.qcow2.create.CreateOptions;
import dev.lockstep.block.qcow2.create.Preallocation;
import dev.lockstep.block.qcow2.create.Qcow2Creator;
import dev.lockstep.block.qcow2.layout.CompressionType;
import java.io.IOException;
import org.jspecify.annotations.Nullable;

/// A qcow2 image to create.
///
/// @param compat the version as it was given, or null
/// @param lock the encryption settings, or null
@SuppressWarnings("InvalidBlockTag")
public record NewQcow2(
        CreateOptions options,
        @Nullable String compat,
        @Nullable NewLock lock,
        FileHints hints) implements NewImage {
    static final String HELP = """
          backing_file=<str>     - File name of a base image
          backing_fmt=<str>      - Image format of the base image
          cluster_size=<size>    - A power of two from 512 to 2M; 64k by default
          compat=<str>           - v2 (0.10) or v3 (1.1, the default)
          compression_type=<str> - zlib (the default) or zstd
          data_file=<str>        - File name of an external data file
          data_file_raw=<bool>   - The external data file stays valid as a raw image
          encrypt.format=<str>   - luks, to encrypt the guest's data
          encrypt.iter-time=<num> - Key derivation time in milliseconds; 2000 by default
          encrypt.key-secret=<str> - ID of the secret that holds the password
          extended_l2=<bool>     - Divide clusters into subclusters
          extent_size_hint=<size> - Extent size hint for the host file system (XFS)
          lazy_refcounts=<bool>  - Postpone refcount updates
          nocow=<bool>           - Turn off copy-on-write in the host file system (btrfs)
          preallocation=<str>    - off, metadata, falloc or full
          refcount_bits=<num>    - A power of two from 1 to 64; 16 by default
          size=<size>            - Virtual disk size
        """;

    private enum Compression {
        ZLIB,
        ZSTD
    }

    private enum Encryption {
        LUKS
    }

    static NewQcow2 read(OptionReader options, Context below) throws IOException {
        String compat = options.textOrNull("compat");
        String backing = options.textOrNull("backing_file");
        String backingFormat = options.textOrNull("backing_fmt");
        Compression compression = options.choice("compression_type", Compression.class, Compression.ZLIB);
        FileHints hints = FileHints.read(options);
        NewLock lock = lock(options, below);
        CreateOptions wanted = new CreateOptions(
                options.bytes("size", -1),
                version(options, compat),
                clusterSize(options),
                (int) options.number("refcount_bits", 1, 64, CreateOptions.REFCOUNT_BITS_DEFAULT),
                backing,
                backingFormat,
                options.bool("lazy_refcounts", false),
                options.bool("extended_l2", false),
                compression == Compression.ZSTD ? CompressionType.ZSTD : CompressionType.DEFLATE,
                options.textOrNull("data_file"),
                options.bool("data_file_raw", false),
                options.choice("preallocation", Preallocation.class, Preallocation.OFF),
                lock == null ? null : lock.lock());
        options.finish();
        long bytes = below.length(options, wanted.size(), backing, backingFormat);
        return new NewQcow2(withSize(wanted, bytes), compat, lock, hints);
    }

    private static @Nullable NewLock lock(OptionReader options, Context below) throws BlockException {
        if (options.bool("encryption", false)) {
            throw options.invalid("cannot create an image with the legacy AES encryption: use encrypt.format=luks");
        }
        OptionReader encrypt = options.group("encrypt");
        if (!options.has("encrypt")) {
            return null;
        }
        String _ = encrypt.text("format");
        Encryption _ = encrypt.choice("format", Encryption.class, Encryption.LUKS);
        return NewLock.read(encrypt, "key-secret", below.objects());
    }

    /// The qcow2 version for a value of `compat`; 3 for null.
    public static int version(OptionReader options, @Nullable String compat) throws BlockException {
        return switch (compat == null ? "" : compat) {
            case "", "1.1", "v3" -> 3;
            case "0.10", "v2" -> 2;
            default -> throw options.invalid("'compat' is '%s': write 0.10 (v2) or 1.1 (v3)".formatted(compat));
        };
    }

    private static int clusterSize(OptionReader options) throws BlockException {
        long bytes = options.bytes("cluster_size", CreateOptions.CLUSTER_SIZE_DEFAULT);
        return (int) Math.min(bytes, Integer.MAX_VALUE);
    }

    private static CreateOptions withSize(CreateOptions o, long bytes) {
        return new CreateOptions(
                bytes,
                o.version(),
                o.clusterSize(),
                o.refcountBits(),
                o.backingFile(),
                o.backingFormat(),
                o.lazyRefcounts(),
                o.extendedL2(),
                o.compressionType(),
                o.dataFile(),
                o.dataFileRaw(),
                o.preallocation(),
                o.lock());
    }

    @Override
    public @Nullable String backingFile() {
        return options.backingFile();
    }

    @Override
    public @Nullable String dataFile(String file) {
        return options.dataFile();
    }

    @Override
    public String announcement(String file) {
        return FormattingLine.of(file, options, lock == null ? null : lock.secret(), compat);
    }

    @Override
    public ImageSpec unlocked(ImageSpec spec) {
        return lock == null ? spec : spec.with("encrypt.key-secret", lock.secret());
    }

    @Override
    public void write(ImageFiles files) throws IOException {
        // The hints and a data file each empty a file.
        options.check();
        hints.apply(files);
        String dataFile = options.dataFile();
        if (dataFile == null) {
            Qcow2Creator.create(files.file(), null, options);
        } else {
            files.withDataFile(dataFile, data -> Qcow2Creator.create(files.file(), data, options));
        }
    }
}
