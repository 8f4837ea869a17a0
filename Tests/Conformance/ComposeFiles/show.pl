# What every service of a drawn file runs: it tells what its program finds, a line each, and answers others.
#
# MESH_SHOW, from the override that Tests/Conformance/ComposeFiles/run writes: ports=80/tcp,53/udp;peers=db,redis;ends=1
#
use strict;
use warnings;
use IO::Select;
use POSIX ();
use Socket;

$| = 1;
my $room = pack_sockaddr_un("\0mesh-show");
my $port = 7001;

sub quoted {
    my ($text) = @_;
    $text =~ s/([^\x21\x23-\x5b\x5d-\x7e ])/sprintf('\\x%02x', ord $1)/ge;
    return $text;
}

sub tell_all { print join("\t", map { quoted($_) } @_), "\n" }

sub content {
    my ($path) = @_;
    open(my $file, '<', $path) or return "";
    read($file, my $text, 4096);
    return $text // "";
}

# The first program of its kind here is the service; each later one is a check, whose words the first one tells.
sub hold_room {
    socket(my $own, AF_UNIX, SOCK_DGRAM, 0) or die "socket: $!";
    my @earlier = grep { m{/(\d+)/} && $1 < $$ && content($_) =~ m{^/usr/bin/perl\0} } glob "/proc/[0-9]*/cmdline";
    if (!@earlier) { bind($own, $room) or die "bind: $!"; return $own }
    for (1 .. 100) {
        exit 0 if connect($own, $room) && send($own, join("\0", $0, @ARGV), 0);
        select(undef, undef, undef, 0.05);
    }
    exit 1;
}

# Mounts that the file may have named: with their sizes, what their marks say, and which folder it is.
sub tell_mounts {
    for my $line (split /\n/, content_whole("/proc/self/mountinfo")) {
        my ($before, $behind) = split / - /, $line;
        my (undef, undef, undef, undef, $target, $options) = split / /, $before;
        my ($type, undef, $more) = split / /, $behind;
        $target =~ s/\\([0-7]{3})/chr oct $1/ge;
        next if $target =~ m{^/(proc|sys|$)};
        my ($mark, @place) = ("", (stat $target)[0, 1]);
        $mark = -d _ ? content("$target/.mark") : -f _ ? content($target) : "";
        my $mode = grep({ $_ eq 'ro' } split(/,/, $options)) ? "ro" : "rw";
        my $size = $type eq 'tmpfs' && $more =~ /size=(\d+)k/ ? $1 * 1024 : 0;
        tell_all("mount", $target, $mode, $type, $size, join(":", @place), $mark);
    }
}

sub content_whole {
    open(my $file, '<', $_[0]) or return "";
    local $/;
    return <$file>;
}

sub tell_all_facts {
    tell_all("args", $0, @ARGV);
    tell_all("env", "$_=$ENV{$_}") for grep { $_ ne 'MESH_SHOW' } sort keys %ENV;
    tell_all("user", $<, split / /, $();
    tell_all("folder", POSIX::getcwd());
    tell_all("host", (POSIX::uname())[1]);
    tell_mounts();
    my $limits = content_whole("/proc/self/limits");
    tell_all("limit", $1, $2, $3) while $limits =~ /^(Max .*?)  +(\S+) +(\S+)/mg;
    tell_all("capabilities", $1) if content_whole("/proc/self/status") =~ /^CapBnd:\s*(\S+)/m;
    my $draft = "/.written";
    tell_all("root", mkdir($draft) || $!{EACCES} || $!{EEXIST} ? "rw" : $!{EROFS} ? "ro" : "$!");
}

sub listen_on {
    my ($number, $kind) = @_;
    my $is_udp = $kind eq 'udp';
    socket(my $own, AF_INET, $is_udp ? SOCK_DGRAM : SOCK_STREAM, 0) or die "socket: $!";
    setsockopt($own, SOL_SOCKET, SO_REUSEADDR, 1);
    unless (bind($own, pack_sockaddr_in($number, INADDR_ANY)) && ($is_udp || listen($own, 64))) {
        tell_all("deaf", "$number/$kind", "$!");
        return;
    }
    return [$own, $is_udp];
}

# Asks a neighbour who it is, until it answers; its first refusal is told, too.
sub ask {
    my ($name) = @_;
    my $has_failed = 0;
    for (1 .. 240) {
        my $address = gethostbyname($name);
        my $said = "";
        if ($address && socket(my $own, AF_INET, SOCK_STREAM, 0)) {
            setsockopt($own, SOL_SOCKET, SO_SNDTIMEO, pack('l!l!', 3, 0));
            setsockopt($own, SOL_SOCKET, SO_RCVTIMEO, pack('l!l!', 3, 0));
            $said = <$own> // "" if connect($own, pack_sockaddr_in($port, $address));
        }
        chomp $said;
        return tell_all("reaches", $name, $said, inet_ntoa($address)) if $said ne "";
        tell_all("fails", $name, $address ? inet_ntoa($address) . " $!" : "no address") unless $has_failed++;
        select(undef, undef, undef, 0.25);
    }
}

my $own_room = hold_room();
my %order = map { split /=/, $_, 2 } split /;/, $ENV{MESH_SHOW} // "";
my $name = sprintf("%s-%d-%d", (POSIX::uname())[1], $$, rand 1e9);
for my $signal (qw(HUP INT QUIT TERM USR1 USR2 WINCH)) {
    $SIG{$signal} = sub { tell_all("signal", $signal); exit 0 };
}
my @listeners = grep { $_ } map { listen_on(split m{/}) } "$port/tcp", split /,/, $order{ports} // "";
tell_all("name", $name);
tell_all_facts();
my @askers;
for my $peer (split /,/, $order{peers} // "") {
    my $process = fork // die "fork: $!";
    if ($process == 0) { $SIG{$_} = 'DEFAULT' for keys %SIG; ask($peer); POSIX::_exit(0) }
    push @askers, $process;
}
tell_all("ready");
if ($order{ends}) { waitpid($_, 0) for @askers; tell_all("ends"); exit 0 }
$SIG{CHLD} = 'IGNORE';
my $waiting = IO::Select->new($own_room, map { $_->[0] } @listeners);
while (1) {
    for my $ready ($waiting->can_read) {
        if ($ready == $own_room) {
            recv($own_room, my $words, 65536, 0);
            tell_all("check", split /\0/, $words);
            next;
        }
        my ($listener) = grep { $_->[0] == $ready } @listeners;
        if ($listener->[1]) {
            my $from = recv($ready, my $asked, 2048, 0);
            send($ready, "$name\n", 0, $from) if $from;
        } elsif (accept(my $caller, $ready)) {
            syswrite($caller, "$name\n");
            shutdown($caller, 1);
            close $caller;
        }
    }
}
