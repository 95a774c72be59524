package dev.lockstep.block.qcow2;

import java.util.Arrays;
import java.util.Random;

/// Fuzz target for whole qcow2 images. Opening, reading and modifying any input must finish quickly and safely.
final class ImageFuzz {
    private ImageFuzz() {}

    /// The entry point for Jazzer.
    public static void fuzzerTestOneInput(byte[] input) {
        new Prober(input, null).probe(new Random(Arrays.hashCode(input)));
    }
}
