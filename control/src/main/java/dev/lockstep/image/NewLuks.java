package dev.lockstep.image;

import static dev.lockstep.block.Units.SECTOR_BYTES;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.format.FreshFile;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.luks.LuksVolume;
import dev.lockstep.block.open.OptionReader;
import java.io.IOException;

/// A LUKS volume to create. Its sectors read as random data until they are written.
///
/// @param bytes the virtual size
@SuppressWarnings("InvalidBlockTag")
public record NewLuks(long bytes, NewLock lock, NewRaw.Preallocation preallocation) implements NewImage {
    static final String HELP = """
          cipher-alg=<str>       - aes-N, serpent-N, twofish-N (N: 128, 192, 256) or cast5-128; aes-256 by default
          cipher-mode=<str>      - xts (the default), cbc or ecb
          hash-alg=<str>         - Hash for key derivation; sha256 by default
          iter-time=<num>        - Key derivation time in milliseconds; 2000 by default
          ivgen-alg=<str>        - plain64 (the default), plain or essiv
          ivgen-hash-alg=<str>   - Hash for essiv
          key-secret=<str>       - ID of the secret that holds the password
          preallocation=<str>    - off, falloc or full
          size=<size>            - Virtual disk size
        """;

    static NewLuks read(OptionReader options, UserObjects objects) throws BlockException {
        NewLock lock = NewLock.read(options, "key-secret", objects);
        // A volume has no metadata besides its header, which is always written.
        NewRaw.Preallocation preallocation = "metadata".equals(options.textOrNull("preallocation"))
                ? NewRaw.Preallocation.OFF
                : options.choice("preallocation", NewRaw.Preallocation.class, NewRaw.Preallocation.OFF);
        long bytes = options.bytes("size", -1);
        options.finish();
        if (bytes < 0) {
            throw options.invalid("SIZE is missing; specify the size of the image");
        }
        return new NewLuks((bytes + SECTOR_BYTES - 1) & -SECTOR_BYTES, lock, preallocation);
    }

    @Override
    public String announcement(String file) {
        return "Formatting '%s', fmt=luks size=%d key-secret=%s".formatted(file, bytes, lock.secret());
    }

    @Override
    public ImageSpec unlocked(ImageSpec spec) {
        return spec.with("key-secret", lock.secret());
    }

    @Override
    public void write(ImageFiles files) throws IOException {
        Gate gate = files.file();
        FreshFile.empty(gate, SECTOR_BYTES);
        FreshFile.setExactLength(gate, LuksVolume.OVERHEAD_BYTES + bytes);
        preallocation.apply(gate);
        LuksVolume _ = LuksVolume.create(gate, 0, lock.lock());
    }
}
