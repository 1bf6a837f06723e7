// The secret follows the "#", which a browser sends neither to a server nor in a Referer.
if (location.hash) {
  document.querySelector("[name=link]").value = location.href;
  history.replaceState(null, "", location.pathname);
}
// A link that differs only after the "#" loads no page. The query forces a GET, also after a POST.
addEventListener("hashchange", () => location.replace(`?again${location.hash}`));
