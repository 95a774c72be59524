package dev.lockstep.cli.common;

import dev.lockstep.block.text.Sizes;
import tools.jackson.databind.JsonNode;

/// Prints the progress of one job of `query-jobs`.
public final class JobProgress {
    private static final int PERCENT = 100;
    private static final int MINUTE = 60;
    private String lastPrinted = "";
    private long before = -1;
    private long beforeNanos;

    /// Prints a line such as `monday: backup running, 42 %, 4.2 GiB of 10 GiB, 210 MiB/s, 0:28
    /// left`, if the status or the percentage has changed.
    public void print(JsonNode job) {
        long done = job.path("current-progress").asLong();
        long total = job.path("total-progress").asLong();
        String state = "%s: %s %s, %d %%"
                .formatted(
                        job.path("id").asString(),
                        job.path("type").asString(),
                        job.path("status").asString(),
                        PERCENT * done / Math.max(1, total));
        if (!state.equals(lastPrinted)) {
            String amount = "%s of %s".formatted(Sizes.human(done), Sizes.human(total));
            System.out.println(state + ", " + amount + rateAndTimeLeft(done, total));
            lastPrinted = state;
        }
    }

    /// Returns the rate since the last line, and the time left at that rate.
    private String rateAndTimeLeft(long done, long total) {
        long now = System.nanoTime();
        long rate = before < 0 ? 0 : (long) ((done - before) * 1e9 / (now - beforeNanos));
        before = done;
        beforeNanos = now;
        long left = (total - done) / Math.max(1, rate);
        return rate <= 0 ? "" : ", %s/s, %d:%02d left".formatted(Sizes.human(rate), left / MINUTE, left % MINUTE);
    }
}
