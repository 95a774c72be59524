package dev.lockstep.nbd.client;

import dev.lockstep.nbd.HeaderStyle;

/// Runs the device contract tests against Lockstep's server with a memory device, using the oldest header style.
class OwnServerOldHeadersContractTest extends OwnServerContractTest {
    @Override
    Served serve(int size) throws Exception {
        Served newest = super.serve(size);
        return new Served(newest.server(), newest.options().withHeaders(HeaderStyle.SIMPLE));
    }
}
