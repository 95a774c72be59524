package dev.lockstep.block.filter.blkdebug;

import dev.lockstep.block.graph.Step;
import java.util.function.Consumer;

/// Suspends requests at events, under a tag, until they are resumed. Scripts use this to make two requests overlap.
public interface Breakpoints {
    /// Suspends the next request that reaches an event.
    ///
    /// @param listener receives QEMU's messages when the request is suspended and resumed
    void breakAt(Step step, String tag, Consumer<String> listener);

    /// Removes a tag's breakpoints and resumes its requests.
    ///
    /// @return false if there are none
    boolean remove(String tag);

    /// Resumes one request.
    ///
    /// @return false if none is suspended
    boolean resume(String tag);

    /// Waits until a request is suspended.
    void await(String tag) throws InterruptedException;
}
