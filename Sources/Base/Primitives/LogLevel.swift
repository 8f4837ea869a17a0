/// The severity of a log line. The I/O layers map it to their loggers' levels.
package enum LogLevel: String, Hashable, Sendable { case debug, info, notice, warning, error }
