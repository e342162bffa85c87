<?php
// Calls the session handler of phpredis. driver.ts describes the protocol.

function session(string $url, string $action, string $cookie, string $mode = ''): array
{
    ['host' => $host, 'port' => $port, 'path' => $path] = parse_url($url);
    ini_set('redis.session.locking_enabled', $mode === 'locking' ? '1' : '0');
    session_id($cookie);
    session_start([
        'save_handler' => 'redis',
        'save_path' => "tcp://$host:$port?database=" . substr($path, 1),
        'use_strict_mode' => $mode !== 'not strict',
        'use_cookies' => 0,
        'cache_limiter' => '',
    ]);
    if ($action === 'login') $_SESSION['user'] = 'ada';
    if ($action === 'logout') $_SESSION = [];
    if ($action === 'save' && isset($_SESSION['user'])) $_SESSION['cart'] = uniqid();
    $result = ['user' => $_SESSION['user'] ?? '', 'cookie' => session_id()];
    $action === 'logout' ? session_destroy() : session_write_close();
    return $result;
}

// The handler reports most failures only as warnings.
set_error_handler(function (int $level, string $message) use (&$errors) {
    $errors[] = $message;
});

// The input is a socket, so by default PHP would stop reading after an idle minute.
stream_set_timeout(STDIN, 24 * 3600);

while ($line = fgets(STDIN)) {
    $args = json_decode($line);
    $errors = [];
    try {
        $result = array_shift($args)(...$args);
    } catch (Throwable $error) {
        $errors[] = $error->getMessage();
        session_abort();
    }
    fwrite(STDOUT, json_encode($errors ? ['error' => implode("\n", $errors)] : ['result' => $result]) . "\n");
}
