package dev.lockstep.colo.secondary;

/// Reports the guest's first write after a checkpoint, before that write begins. Writes that begin
/// before the report has returned also report.
final class FirstWrite implements ObservedDevice.Observer {
    private final SecondaryStack.Listener listener;
    private volatile boolean reported;

    FirstWrite(SecondaryStack.Listener listener) {
        this.listener = listener;
    }

    @Override
    public void beforeWrite() {
        if (!reported) {
            listener.guestWrites();
            reported = true;
        }
    }
}
