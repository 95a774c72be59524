package dev.lockstep.block.qcow2;

import dev.lockstep.block.crypto.AesXts;
import org.jspecify.annotations.Nullable;

/// Makes the compiler emit [Qcow2Options#cipher] with its first released return type, for old class files.
@SuppressWarnings("deprecation")
interface CipherBridge {
    @Nullable
    AesXts cipher();
}
