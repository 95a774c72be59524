package dev.lockstep.colo.secondary;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.TrackerContract;
import dev.lockstep.block.graph.Gate;
import java.util.ArrayList;
import java.util.List;

class ObservedDeviceTest extends TrackerContract {
    private final List<String> calls = new ArrayList<>();

    @Override
    protected BlockDevice track(Gate disk) {
        return new ObservedDevice(disk, new ObservedDevice.Observer() {
            @Override
            public void beforeWrite() {
                calls.add("before");
            }

            @Override
            public void afterWrite() {
                calls.add("after");
            }
        });
    }

    /// A record that the disk declines is observed too, before the blocking write.
    @Override
    protected boolean isTracked() {
        return String.join(" ", calls).matches("before after( before after)?");
    }
}
