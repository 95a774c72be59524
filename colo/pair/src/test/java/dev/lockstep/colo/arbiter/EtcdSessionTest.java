package dev.lockstep.colo.arbiter;

import static org.junit.jupiter.api.Assertions.assertEquals;

import com.sun.net.httpserver.HttpServer;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.time.Duration;
import java.util.concurrent.ForkJoinPool;
import java.util.concurrent.Semaphore;
import org.junit.jupiter.api.Test;

class EtcdSessionTest {
    @Test
    void a_response_arrives_while_other_code_blocks_the_common_pool() throws Exception {
        HttpServer server = HttpServer.create(new InetSocketAddress(InetAddress.getLoopbackAddress(), 0), 0);
        server.start();
        ArbiterOptions options =
                ArbiterOptions.parse("etcd://127.0.0.1:" + server.getAddress().getPort(), null, null, null);
        int threads = ForkJoinPool.getCommonPoolParallelism();
        Semaphore finished = new Semaphore(0);
        for (int i = 0; i < threads; i++) {
            ForkJoinPool.commonPool().execute(finished::acquireUninterruptibly);
        }
        try (EtcdSession session = new EtcdSession(options)) {
            assertEquals(
                    404,
                    session.get(options.members().getFirst(), "metrics", Duration.ofSeconds(20))
                            .statusCode());
        } finally {
            finished.release(threads);
            server.stop(0);
        }
    }
}
