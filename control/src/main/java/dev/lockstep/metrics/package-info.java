/// Monitoring over HTTP: Prometheus metrics, a health check and a status page.
///
/// [MetricsServer] queries the server's monitor for each request and keeps no counters of its own,
/// so a server that is not scraped has no overhead. The status page is a set of static files in the
/// resource directory `page`, which poll `status.json`.
@NullMarked
package dev.lockstep.metrics;

import org.jspecify.annotations.NullMarked;
