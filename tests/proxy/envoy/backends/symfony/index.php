<?php
// Symfony's requests, with its usual replacement of methods. It answers which workspace it has deleted.
// usage: php -S 127.0.0.1:PORT -t FOLDER
require_once 'Symfony/Component/HttpFoundation/autoload.php';

use Symfony\Component\HttpFoundation\Request;

Request::enableHttpMethodParameterOverride();
$request = Request::createFromGlobals();
$path = rawurldecode($request->getPathInfo());
if ($path === '/form') {
    exit('fields: ' . implode(' ', $request->request->keys()) . '.');
}
$is_workspace = preg_match('{^/+workspaces/+([^/]+)/?$}', $path, $found);
echo $request->getMethod() === 'DELETE' && $is_workspace ? "deleted $found[1]" : 'nothing';
