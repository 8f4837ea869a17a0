// Finds out whether a TCP port answers, without making a connection that its server would see. Socket filters are macros.
#pragma once

/// Makes a TCP socket drop the answer to its SYN, so that the handshake is never completed.
int mesh_withhold_handshake(int socket);

/// 1 if such a socket has dropped an answer, 0 if not, or -1 with errno.
int mesh_handshake_was_answered(int socket);
