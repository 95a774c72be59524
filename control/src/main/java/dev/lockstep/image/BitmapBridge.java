package dev.lockstep.image;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.qcow2.bitmaps.PersistentBitmap;

/// Makes the compiler emit [OpenImage#bitmap(String)] with its first released return type, for old class files.
@SuppressWarnings("deprecation")
interface BitmapBridge {
    PersistentBitmap bitmap(String name) throws BlockException;
}
