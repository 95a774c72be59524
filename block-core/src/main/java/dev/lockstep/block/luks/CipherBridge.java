package dev.lockstep.block.luks;

import dev.lockstep.block.crypto.AesXts;

/// Makes the compiler emit [LuksVolume#cipher] with its first released return type, for old class files.
@SuppressWarnings("deprecation")
interface CipherBridge {
    AesXts cipher();
}
