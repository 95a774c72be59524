package dev.lockstep.block.job;

import dev.lockstep.block.BlockException;

/// Changes an image's backing image, in the graph and in its header, after a job has copied the images in between.
@FunctionalInterface
public interface Relink {
    void run() throws BlockException;
}
