package dev.lockstep.block.luks;

import java.nio.ByteBuffer;
import java.time.Duration;

/// The password and parameters of a new key slot.
///
/// @param password its bytes, from position to limit
/// @param effort how long checking the password should take on this host
/// @param kind the cipher settings, used for a new volume
public record LuksLock(ByteBuffer password, Duration effort, LuksKind kind) {
    /// The default of QEMU and cryptsetup.
    public static final Duration EFFORT_DEFAULT = Duration.ofSeconds(2);

    /// Uses the default cipher settings.
    public LuksLock(ByteBuffer password, Duration effort) {
        this(password, effort, LuksKind.USUAL);
    }

    byte[] bytes() {
        byte[] bytes = new byte[password.remaining()];
        password.get(password.position(), bytes);
        return bytes;
    }
}
