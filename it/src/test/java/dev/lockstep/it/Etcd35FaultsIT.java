package dev.lockstep.it;

import dev.lockstep.block.NeedsRoot;

/// Runs the tests of [EtcdFaultsIT] against etcd 3.5.
@NeedsRoot
class Etcd35FaultsIT extends EtcdFaultsIT {
    @Override
    Etcd.Release release() {
        return Etcd.Release.DEBIAN_13;
    }
}
