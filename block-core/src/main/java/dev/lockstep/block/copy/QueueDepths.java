package dev.lockstep.block.copy;

import dev.lockstep.block.graph.Gate;

/// The queue depths of a copy's workers.
///
/// If the source or target is asynchronous ([Gate#beginsRequests]), a few workers each keep several requests in
/// flight, reading ahead and writing behind, so they seldom block. Otherwise each worker has one request. That also
/// applies to a sink that needs ordered writes, where a worker with several consecutive chunks would make all
/// others wait.
///
/// @param count the maximum number of workers; see [Workers]
/// @param reads the reads in flight per worker; 1 for a synchronous source
/// @param writes the writes per worker that are started and not yet awaited
record QueueDepths(int count, int reads, int writes) {
    /// Enough to keep both devices busy. More threads than cores take CPU time from servers on the same host, and
    /// contend for the kernel's file lock.
    private static final int COUNT = Math.clamp(Runtime.getRuntime().availableProcessors(), 2, 4);

    /// A disk reaches its full throughput with fewer threads.
    private static final int THREADS_MAX = 64;

    static QueueDepths of(int requests, Gate source, Sink sink) {
        boolean ahead = source.beginsRequests();
        boolean behind = sink.beginsRequests();
        if (sink.isOrdered() || !(ahead || behind)) {
            return new QueueDepths(threads(requests), 1, 0);
        }
        int count = Math.min(requests, COUNT);
        int each = requests / count;
        int reads = !ahead ? 1 : behind ? (each + 1) / 2 : each;
        return new QueueDepths(count, reads, behind ? each - reads : 0);
    }

    /// The number of threads for a number of synchronous requests.
    static int threads(int requests) {
        return Math.min(requests, THREADS_MAX);
    }
}
