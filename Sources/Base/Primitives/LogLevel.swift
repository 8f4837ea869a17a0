/// The severity of a log line; the shells map it to their logger's levels.
package enum LogLevel: String, Hashable, Sendable { case debug, info, notice, warning, error }
