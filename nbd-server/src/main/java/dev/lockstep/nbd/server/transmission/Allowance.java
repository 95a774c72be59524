package dev.lockstep.nbd.server.transmission;

import dev.lockstep.block.Budgets;
import java.util.concurrent.atomic.AtomicLong;

/// The memory quota of one connection. A request counts from its admission until the kernel has accepted its reply.
/// Confined to the connection's event loop, except for the server's total.
public final class Allowance {
    /// The maximum number of requests in flight, each on a virtual thread. No known client uses more than 128.
    public static final int CONNECTION_REQUESTS_MAX = 1024;

    private final AtomicLong serverBytes;
    private long bytes;
    private int requests;

    /// What the connection holds of the [OversizedRequests], or 0.
    private long oversizedCost;

    /// @param serverBytes the bytes held by all connections of the server
    Allowance(AtomicLong serverBytes) {
        this.serverBytes = serverBytes;
    }

    /// Reserves `cost` bytes for one more request if they fit.
    boolean admit(long cost) {
        boolean fits = requests < CONNECTION_REQUESTS_MAX
                && bytes + cost <= Budgets.CONNECTION_REQUESTS
                && (bytes + cost <= Budgets.CONNECTION_RESERVE || serverBytes.get() + cost <= Budgets.SERVER_REQUESTS);
        if (fits) {
            hold(cost);
        }
        return fits;
    }

    /// Reserves `cost` bytes for the only request of the connection, as [OversizedRequests#take] does.
    boolean admitOversized(long cost, Runnable retry) {
        boolean fits = OversizedRequests.OF_PROCESS.take(cost, retry);
        if (fits) {
            oversizedCost = cost;
            hold(cost);
        }
        return fits;
    }

    boolean isIdle() {
        return requests == 0;
    }

    /// Reserves `cost` bytes unconditionally.
    void hold(long cost) {
        requests++;
        bytes += cost;
        serverBytes.addAndGet(cost);
    }

    /// Releases the reservation of one request.
    void release(long cost) {
        requests--;
        bytes -= cost;
        serverBytes.addAndGet(-cost);
        if (cost > 0 && cost == oversizedCost) {
            oversizedCost = 0;
            OversizedRequests.OF_PROCESS.release(cost);
        }
    }
}
